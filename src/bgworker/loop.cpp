/*
 * loop.cpp: runs tasks, catches their errors and sleeps. See loop.h; core/task_schedule decides what runs when.
 *
 * Never raises. Locks: the registry's; the extension's first object, for a task that needs the tables. Runs in the
 * launcher and in workers.
 */
#include "bgworker/loop.h"

#include "hotlist/pool.h"
#include "monitor/published.h"
#include "server/clock.h"
#include "server/processes/loading.h"
#include "server/settings.h"
#include "server/tables/relations.h"
#include "workqueue/counts/repair_requests.h"

namespace queen
{

namespace
{

/* delay of a deferred task; a dropping transaction also wakes us when it ends */
constexpr core::Micros busy_retry = USECS_PER_SEC;

struct Loop
{
	WorkerKind kind;
	std::span<const Task> tasks;
	core::Schedule schedule;
	core::ScheduledTask scheduled[max_tasks];
	MemoryContext own;
	MemoryContext per_run;
	uint64 looks;
	uint64 rung;
	uint32 wait_event;
};

constinit Loop loop = {};

enum class TaskOutcome
{
	done,
	deferred, /* a session may be dropping the extension, or is loading its tables */
	gone,	  /* there is no extension */
	failed,
};

struct TaskResult
{
	core::Micros next; /* if done: when to run again */
	int sqlstate;	   /* if failed, as is message */
	char message[sizeof(TaskRecord::last_message)];
};

[[noreturn]] void
leave()
{
	/* stop showing state that will not be refreshed, and free its memory and that of pending repairs */
	if (loop.kind == WorkerKind::keeper)
	{
		published_forget(MyDatabaseId);
		repair_requests_forget(MyDatabaseId);
	}
	registry_set_state(WorkerState::leaving);
	proc_exit(0);
}

[[noreturn]] void
leave_without_extension(uint64 looks)
{
	registry_say_no_extension(looks);
	leave();
}

core::Micros
until(core::Micros at, core::Micros now)
{
	return at == core::never ? core::never : Max(at - now, 0);
}

/* ---- a task ---- */

/* Call a task in the transaction that it needs. May raise. */
TaskOutcome
run_step(const Task *task, core::Micros *next)
{
	const core::Micros now = monotonic_now();

	Assert(!IsTransactionOrTransactionBlock());
	if (task->needs != TaskNeeds::nothing)
	{
		SetCurrentStatementStartTimestamp();
		StartTransactionCommand();
	}
	if (task->needs == TaskNeeds::tables)
	{
		const ExtensionLock locked = try_lock_extension();

		if (locked != ExtensionLock::locked || !loading_hold_off())
		{
			CommitTransactionCommand();
			return locked == ExtensionLock::missing ? TaskOutcome::gone : TaskOutcome::deferred;
		}
	}
	MemoryContextSwitchTo(loop.per_run);
	*next = task->run(now);
	if (task->needs != TaskNeeds::nothing)
		CommitTransactionCommand();
	return TaskOutcome::done;
}

/* Log and record a task's error, and release everything that the task held. */
void
recover(TaskResult *result)
{
	constexpr Size size = sizeof(TaskResult::message);
	char *message = result->message;
	ErrorData *error;

	HOLD_INTERRUPTS();
	MemoryContextSwitchTo(loop.own);
	error = CopyErrorData();
	result->sqlstate = error->sqlerrcode;
	strlcpy(message, error->message != nullptr ? error->message : "", size);
	message[pg_mbcliplen(message, (int) strlen(message), (int) size - 2)] = '\0';
	FreeErrorData(error);
	EmitErrorReport();
	AbortCurrentTransaction();
	LWLockReleaseAll();
	(void) ConditionVariableCancelSleep();
	pgstat_report_wait_end();
	MemoryContextSwitchTo(loop.own);
	FlushErrorState();
	RESUME_INTERRUPTS();
}

/* CONTEXT of what a task logs. */
void
add_context(void *arg)
{
	errcontext("queen %s: %s", worker_name(loop.kind), (const char *) arg);
}

/* Run a task, catching its errors. */
TaskOutcome
attempt(const Task *task, TaskResult *result)
{
	volatile TaskOutcome outcome = TaskOutcome::done;
	char activity[NAMEDATALEN * 2];

	(void) snprintf(activity, sizeof(activity), "queen %s: %s", worker_name(loop.kind), task->name);
	pgstat_report_activity(STATE_RUNNING, activity);
	PG_TRY();
	{
		ErrorContextCallback context = {error_context_stack, add_context, const_cast<char *>(task->name)};

		error_context_stack = &context;
		outcome = run_step(task, &result->next);
		error_context_stack = context.previous;
	}
	PG_CATCH();
	{
		recover(result);
		outcome = TaskOutcome::failed;
	}
	PG_END_TRY();
	MemoryContextSwitchTo(loop.own);
	MemoryContextReset(loop.per_run);
	pgstat_report_activity(STATE_IDLE, nullptr);
	return outcome;
}

void
run_task(uint32 number)
{
	const TimestampTz began = GetCurrentTimestamp();
	const core::Micros began_at = monotonic_now();
	const uint64 looks = registry_looks();
	TaskResult result = {};
	const TaskOutcome outcome = attempt(&loop.tasks[number], &result);
	const core::Micros now = monotonic_now();

	switch (outcome)
	{
		case TaskOutcome::done:
			core::schedule_ran(&loop.schedule, number, result.next, now);
			registry_task_ran((int) number, began, now - began_at, until(loop.scheduled[number].due, now));
			break;
		case TaskOutcome::deferred:
			core::schedule_deferred(&loop.schedule, number, now + busy_retry);
			registry_task_next((int) number, busy_retry);
			break;
		case TaskOutcome::gone:
			leave_without_extension(looks);
		case TaskOutcome::failed:
			core::schedule_failed(&loop.schedule, number, now);
			registry_task_failed((int) number, began, now - began_at, until(loop.scheduled[number].due, now),
								 result.sqlstate, result.message);
			break;
	}
	pgstat_report_stat(false);
	if (outcome == TaskOutcome::failed && loop.tasks[number].ends)
	{
		ereport(LOG, (errmsg("queen %s is exiting after an error in task \"%s\"", worker_name(loop.kind),
							 loop.tasks[number].name),
					  errhint("The launcher starts a new one.")));
		proc_exit(1);
	}
	if (core::schedule_is_hopeless(loop.schedule))
	{
		ereport(LOG, (errmsg("queen %s is exiting after %u consecutive errors", worker_name(loop.kind),
							 loop.schedule.errors_in_row),
					  errhint("The launcher starts a new one.")));
		proc_exit(1);
	}
}

/* ---- between tasks ---- */

/* If asked to, check that the extension still exists. */
void
look_for_extension()
{
	const uint64 looks = registry_looks();
	const Task look = {"looking for the extension", TaskNeeds::tables, false, nullptr,
					   [](core::Micros) { return core::never; }};
	TaskResult result;

	if (looks != loop.looks && attempt(&look, &result) == TaskOutcome::gone)
		leave_without_extension(looks);
	/* if the check was deferred, the dropping transaction asks again when it ends */
	loop.looks = looks;
}

void
ring_tasks(bool all)
{
	const core::Micros now = monotonic_now();

	for (uint32 i = 0; i < loop.tasks.size(); i++)
		if (all || (loop.tasks[i].on_wake != nullptr && loop.tasks[i].on_wake()))
			core::schedule_ring(&loop.schedule, i, now);
}

void
handle_messages()
{
	loop.rung = registry_rung();
	if (registry_must_leave())
		leave();
	look_for_extension();
	ring_tasks(false);
}

/* Sleep until a task is due or the latch is set, then handle signals and messages. */
void
sleep_until_due()
{
	/* a lock wait in a task may have reset the latch that a message set */
	const bool told = registry_rung() != loop.rung || ConfigReloadPending;
	const core::Micros in = told ? 0 : until(core::schedule_sleep_until(loop.schedule), monotonic_now());
	const int flags = WL_LATCH_SET | WL_EXIT_ON_PM_DEATH | (in == core::never ? 0 : WL_TIMEOUT);
	/* round up, because waking a fraction of a millisecond early would waste an iteration */
	const long timeout = in == core::never ? -1L : (long) Min((in + 999) / 1000, (core::Micros) INT_MAX);
	int events;

	/* a sleeping process holds no transaction, snapshot or LWLock */
	Assert(!IsTransactionOrTransactionBlock() && !ActiveSnapshotSet());
	Assert(InterruptHoldoffCount == 0);
	if (timeout != 0)
		pgstat_report_stat(true);
	events = WaitLatch(MyLatch, flags, timeout, loop.wait_event);
	if ((events & WL_LATCH_SET) != 0)
		ResetLatch(MyLatch);
	/* there is nothing to cancel, and a requested exit needs no log message */
	QueryCancelPending = false;
	if (ProcDiePending)
		proc_exit(1);
	CHECK_FOR_INTERRUPTS();
	if (ConfigReloadPending)
	{
		ConfigReloadPending = false;
		ProcessConfigFile(PGC_SIGHUP);
		ring_tasks(true);
	}
	if ((events & WL_LATCH_SET) != 0 || told)
		handle_messages();
}

} // namespace

void
loop_run(WorkerKind kind, std::span<const Task> tasks, uint64 looks)
{
	static constinit uint32 known_wait_event = 0;
	static const char *const wait_events[] = {"QueenKeeperMain", "QueenPulseMain", "QueenLauncherMain"};

	Assert(tasks.size() <= max_tasks);
	loop.kind = kind;
	loop.tasks = tasks;
	loop.own = AllocSetContextCreate(TopMemoryContext, "queen loop", ALLOCSET_DEFAULT_SIZES);
	loop.per_run = AllocSetContextCreate(loop.own, "queen task", ALLOCSET_DEFAULT_SIZES);
	loop.looks = looks;
	loop.wait_event = named_wait_event(wait_events[(int) kind], &known_wait_event);
	MemoryContextSwitchTo(loop.own);
	core::schedule_begin(&loop.schedule, {loop.scheduled, tasks.size()}, monotonic_now());
	for (size_t i = 0; i < tasks.size(); i++)
		registry_name_task((int) i, tasks[i].name);
	pgstat_report_activity(STATE_IDLE, nullptr);
	handle_messages();
	for (;;)
	{
		const uint32 task = core::schedule_next(loop.schedule, monotonic_now());

		if (task < tasks.size())
			run_task(task);
		sleep_until_due();
	}
}

void
loop_pin_settings()
{
	SetConfigOption("search_path", "pg_catalog, pg_temp", PGC_SUSET, PGC_S_OVERRIDE);
	for (const char *timeout : timeout_settings)
		SetConfigOption(timeout, "0", PGC_SUSET, PGC_S_OVERRIDE);
	SetConfigOption("default_transaction_isolation", "read committed", PGC_SUSET, PGC_S_OVERRIDE);
	SetConfigOption("default_transaction_read_only", "off", PGC_SUSET, PGC_S_OVERRIDE);
	/* whatever a user was allowed to schedule must be pushed */
	SetConfigOption("temp_file_limit", "-1", PGC_SUSET, PGC_S_OVERRIDE);
	/*
	 * Clean-up that is lost in a crash is repeated. A lost firing restores the timer and removes its message. A session
	 * that has acknowledged that message, or committed anything else since, has flushed the firing's commit with its
	 * own.
	 */
	SetConfigOption("synchronous_commit", "off", PGC_SUSET, PGC_S_OVERRIDE);
}

} // namespace queen
