/*
 * loop.h: the main loop of a background process: run one task at a time, and sleep until the next is due.
 *
 * A task's error is logged and counted, and the task backs off while the others go on. Runs in the launcher and in
 * workers.
 */
#ifndef QUEEN_BGWORKER_LOOP_H
#define QUEEN_BGWORKER_LOOP_H

#include "bgworker/registry.h"

namespace queen
{

/* What the loop sets up before it calls a task. */
enum class TaskNeeds
{
	nothing,	 /* no transaction; the task may start one */
	transaction, /* a transaction, committed afterwards */
	tables,		 /* also the extension's tables, safe until the commit; without them the task is not called */
};

/*
 * run does one bounded step, with at most one transaction, in a memory context that is reset afterwards. It returns
 * when to run next: a time of monotonic_now(), core::never, or 0 for right after the other tasks that are due.
 */
struct Task
{
	const char *name; /* in the views, and in pg_stat_activity while it runs */
	TaskNeeds needs;
	bool ends;		   /* an error ends the process, and the launcher starts a new one */
	bool (*on_wake)(); /* called when the process is woken: should the task run early? May be null */
	core::Micros (*run)(core::Micros now);
	bool attends; /* it is a task of the pulse. These come first, and a keeper has them only while it stands in */
	core::Micros (*run_at_exit)(core::Micros now); /* if the process is terminated between tasks. May be null */
};

/*
 * Run the tasks. Exits with status 0 when asked to, or when the extension is gone. looks is registry_looks(), read
 * before the extension was found.
 */
[[noreturn]] void loop_run(WorkerKind kind, std::span<const Task> tasks, uint64 looks);

/* Is this error the launcher's cancel, because another database needs the process? */
bool loop_is_making_way(const ErrorData *error);

/* Override the settings that a background process must not inherit from the database or the role. */
void loop_pin_settings();

} // namespace queen

#endif
