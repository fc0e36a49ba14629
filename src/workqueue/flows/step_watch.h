/*
 * step_watch.h: doing for a SQL handler what a library does for its jobs. See README.md. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_FLOWS_STEP_WATCH_H
#define QUEEN_WORKQUEUE_FLOWS_STEP_WATCH_H

#include "server/memory/containers.h"
#include "workqueue/steps/step_names.h"
#include "workqueue/steps/step_rows.h"

namespace queen
{

/* The state of one call of a handler. */
struct StepWatch
{
	/* A row that an EXCEPTION block may roll back: a step, or else its failure. */
	struct Write
	{
		JobRef job;
		StepName name;
		TransactionId xid;
		ErrorData *error; /* the last that was raised before the rollback */
	};

	/* A failure that this call has met. */
	struct Failure
	{
		JobRef job;
		const char *step;
		const char *replayed; /* its message, if an earlier call has saved it */
	};

	MemoryContext context;
	const char *queue;
	uint64 (*count_pushes)(); /* which write only at the commit */
	TimestampTz began_at;
	int nest_level;
	LocalArray<Write> writes;
	LocalArray<Failure> failures;
	const char *unreached; /* the wait that woke the job, until the function comes back to it */

	/* the last wait that the function had to return from */
	const char *awaited;
	TransactionId awaited_in;
	CommandId command_after;
	uint64 pushes_before;

	bool has_refused;
};

/* Call fn(arg) with this watch. */
void step_watch_run(StepWatch *watch, void (*fn)(void *), void *arg);

/* After a call for a single job: refuse a write after a wait. */
void step_watch_check_wait(StepWatch *watch);

/* Would each retry of the call end in this error? Then its hint names the way out. */
bool step_watch_is_final(const StepWatch *watch, ErrorData *error);

/* The others are for the calls that a function makes, and do nothing outside a handler. */
bool step_watch_is_of_queue(Name queue);

/* The function goes on to a step or wait of its locked job: save the failures that it has caught. */
void step_watch_go_on(const JobRef &job);

/* Raise the next saved failure of the step, if there is one. */
void step_watch_replay(const JobRef &job, const char *step);

void step_watch_note_saved(const JobRef &job, const char *step);

/* A step that has a result is looked up, and saved only after its work. So the look stands for its beginning. */
void step_watch_note_look(const JobRef &job, const char *step, bool is_absent);

/* 55000 if this wait in "also" had ended before the call, which would then be repeated without end. */
void step_watch_check_other_wait(const JobStep &step);

/* must_return: the job is waiting or lost. */
void step_watch_note_wait(const char *step, bool must_return);

} // namespace queen

#endif
