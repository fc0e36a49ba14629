/*
 * running_job.h: what the functions with the arguments (message_id, receipt, step) share. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_FLOWS_RUNNING_JOB_H
#define QUEEN_WORKQUEUE_FLOWS_RUNNING_JOB_H

#include "workqueue/rows/receipts.h"
#include "workqueue/steps/step_rows.h"

namespace queen
{

struct RunningJob
{
	const pg_uuid_t *message_id;
	const pg_uuid_t *receipt;
	const char *step;
	ReceiptReader reader;
	JobRef job; /* once it is found */
};

/* Check the call and those arguments, and open the reader, which the caller closes. */
void running_job_open(RunningJob *running, FunctionCallInfo fcinfo, const char *function, bool has_step = true);

/* Returns false if the receipt is not valid. The second also ends a job that was cancelled, unless it asks to compensate. */
bool running_job_find(RunningJob *running);
bool running_job_lock(RunningJob *running, bool compensates = false);

/* Must a cancellable step or wait of the job meet its cancellation? If so, the locked job then begins to compensate. */
bool running_job_is_cancelled(const RunningJob *running);
void running_job_begin_compensation(RunningJob *running);

/*
 * Give the locked job the attempts of its step. They count from this attempt, unless the job has such a limit already and
 * not is_anew. Returns whether they do.
 */
bool running_job_limit_attempts(RunningJob *running, int32 max_attempts, bool is_anew);

/* That step has failed for good or was cancelled, so the job has its own attempts again. */
void running_job_end_limit(RunningJob *running);

/* The locked job has steps now. Unlike the next function, this leaves the reader fit for further calls. */
void running_job_note_steps(RunningJob *running);

/* The locked job's delivery goes on, and it has steps now. With resets_attempts, this attempt counts as its first. */
void running_job_go_on(RunningJob *running, bool resets_attempts = false);

/* 42809 for a reserved name. */
void step_check_name(const char *step);

/* Insert a step and return true, or lock the one of that name, which must be of the same kind. 42809, QN002. */
bool step_insert_or_lock(JobStep *step);

} // namespace queen

#endif
