/*
 * step_watch.h: doing for a SQL handler what a library does for its jobs. See README.md. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_FLOWS_STEP_WATCH_H
#define QUEEN_WORKQUEUE_FLOWS_STEP_WATCH_H

#include "server/memory/containers.h"
#include "workqueue/flows/running_job.h"
#include "workqueue/steps/step_names.h"
#include "workqueue/steps/step_rows.h"

namespace queen
{

/* Members that are 0 set none. */
struct StepLimits
{
	int32 max_attempts;
	int64 time;
};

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
		bool is_retried;  /* its step has attempts of its own left, so the function must not catch its error */
		const char *next;
	};

	/* An error that was raised while so many of a job's writes stood. */
	struct Raised
	{
		int writes;
		ErrorData *error;
	};

	/* A failure that an earlier call has saved, and this one has raised. */
	struct Replayed
	{
		const char *step;
		const char *message;
	};

	/* A step that earlier runs went on to. */
	struct Owed
	{
		const char *step;
		const char *failed;
	};

	/* An outcome that the function has read, and that an EXCEPTION block may roll back. */
	struct Seen
	{
		JobStep step;
		TransactionId xid;
	};

	struct Job
	{
		core::Uuid id;
		bool has_steps;
		const char *last; /* the furthest step of earlier calls */
		LocalArray<Owed> owed;
		int reached; /* of those */
		LocalArray<Write> writes;
		LocalArray<Raised> raised; /* since it last went on */
		LocalArray<Seen> seen;
		bool compensates;		   /* it has asked for that in this call */
		bool has_met_cancellation; /* likewise */
	};

	struct Step
	{
		int64 hash; /* of its job and name */
		bool is_reached;
		int32 failures;
	};

	/* The last step that the function has begun with limits. */
	struct Limited
	{
		JobRef job;
		const char *step;
		StepLimits limits;
		bool is_last;
		int32 failure;	   /* the number that its failure gets */
		ErrorData *caught; /* by the function */
		const char *next = off_the_way;

		bool
		is(const JobRef &of, const char *name) const
		{
			return step != nullptr && job == of && strcmp(step, name) == 0;
		}
	};

	MemoryContext context;
	const char *queue;
	uint64 (*count_pushes)();		/* which write only at the commit */
	bool (*limit_time)(int64 time); /* 0 lifts it; returns false if the call has timed out */
	void (*ignore_cancellations)();
	TimestampTz began_at;
	int nest_level;
	LocalArray<Replayed> replayed;
	LocalHash<Job, core::Uuid> jobs;
	LocalHash<Step> steps;
	Limited limited;
	Limited counted;	/* the same, among those with max_attempts */
	ErrorData *retried; /* this and the next one decide the outcome, even if the function catches their errors */
	const char *strayed;
	const char *unreached; /* the wait that woke the job, until the function comes back to it */

	/* the last wait that the function had to return from */
	const char *awaited;
	TransactionId awaited_in;
	CommandId command_after;
	uint64 pushes_before;

	bool has_refused;
};

/* Before the call, for each job that has steps. Returns the wait that woke it. */
const char *step_watch_add_job(StepWatch *watch, const JobRef &job);

/* Call fn(arg) with this watch. */
void step_watch_run(StepWatch *watch, FunctionRef<void()> fn);

/* After a call for a single job: refuse a write after a wait. */
void step_watch_check_wait(StepWatch *watch);

/* After any call: raise what the function must not catch, and refuse to complete a job that has left its way. */
void step_watch_check_end(StepWatch *watch, const pg_uuid_t *id, const pg_uuid_t *receipt);

/* The step's time limit has ended the call, even if the function has caught that and gone on. */
void step_watch_time_out(StepWatch *watch, ErrorData *error);

/* After the call has been rolled back, for each of its jobs: keep its request, and a last failure that it has caught. */
void step_watch_keep(const StepWatch *watch, const ErrorData *error, const pg_uuid_t *id, const pg_uuid_t *receipt);

/* Would each retry of the call end in this error? Then its hint names the way out. */
bool step_watch_is_final(const StepWatch *watch, ErrorData *error);

/* The others are for the calls that a function makes, and do nothing outside a handler. */
bool step_watch_is_of_queue(Name queue);

/* The function comes to a step or wait. If it goes on to one, its job is locked, and the failures that it has caught are saved. */
void step_watch_reach(const JobRef &job, const char *step);
void step_watch_go_on(RunningJob *running);

/* The function has read this outcome. If a block undoes it, the second function, or going on, writes it again. */
void step_watch_note_seen(const JobStep &step);
void step_watch_restore(RunningJob *running);

/* That step or wait is new. 55000 if earlier runs went another way after a failure. */
void step_watch_check_way(const JobRef &job, const char *step);

/* Have earlier runs come further than the function so far? */
bool step_watch_is_replaying(const JobRef &job);

bool step_watch_is_on();

/* The step with attempts of its own that this call has begun for the job, or null. */
const char *step_watch_limited_step(const JobRef &job);

/* Apply them until the function goes on. Outside a handler, a time limit raises 0A000. */
void step_watch_limit(const JobRef &job, const char *step, const StepLimits &limits, bool is_last);

/* Returns whether the job has asked to compensate, now or earlier in the call. */
bool step_watch_compensates(const pg_uuid_t *id, bool asks);

void step_watch_note_cancellation(const JobRef &job);

/* A cancellation cannot see the job's new request yet, and would have the call stopped. */
void step_watch_ignore_cancellations();

/* The number of the step's next failure, and counting a cancellation as that. */
int32 step_watch_next_failure(const JobRef &job, const char *step);
void step_watch_note_failure(const JobRef &job, const char *step);

/* Raise the next saved failure of the step, if there is one. */
void step_watch_replay(const JobRef &job, const char *step);

void step_watch_note_saved(const JobRef &job, const char *step);

/* A step that has a result is looked up, and saved only after its work. So the look stands for its beginning. */
void step_watch_note_look(RunningJob *running, bool is_absent);

/* 55000 if this wait in "also" had ended before the call, which would then be repeated without end. */
void step_watch_check_other_wait(const JobStep &step);

/* must_return: the job is waiting or lost. */
void step_watch_note_wait(const char *step, bool must_return);

} // namespace queen

#endif
