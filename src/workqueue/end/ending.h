/*
 * ending.h: the one place that decides how a job ends, and records it. README.md has the table. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_END_ENDING_H
#define QUEEN_WORKQUEUE_END_ENDING_H

#include "message/headers.h"
#include "queue/queues.h"
#include "timer_store/timer_rows.h"
#include "workqueue/rows/job_notes.h"
#include "workqueue/rows/message_rows.h"
#include "workqueue/stats/type_notes.h"
#include "workqueue/steps/step_rows.h"

namespace queen
{

enum class JobEnd
{
	none, /* it goes on */
	completed,
	replaced,	/* by a duplicate, which has its dedup_key now */
	superseded, /* by a job that is sent or scheduled in its place; users see it as replaced */
	cancelled,
	exhausted, /* this and the next one leave a dead letter */
	failed,
	expired,
	deleted, /* of a dead letter; this and the following ones leave no history */
	erased,
	purged,
	dropped,
};

/* The header that counts the retries that a job's framework has decided on. Each adds one to the attempts allowed. */
inline constexpr const char *retries_header = "queen_retries";

/* The attempts of the step under way, in place of the job's own. */
inline constexpr const char *step_attempts_header = "queen_step_attempts";

/* The value of such a header, capped, if it is a positive integer, or else 0. headers may be null. */
int32 job_header_count(Jsonb *headers, const char *name);

/* Without those two, for a job that starts with no attempts. */
Jsonb *job_headers_anew(Jsonb *headers);

/*
 * Let the limit and the backoff ignore so many attempts, and set or remove the step's limit. The column goes on, since the
 * history and rollbacks are kept by it. Returns whether the row has changed.
 */
bool job_restart_attempts(MessageRow *row, int32 excused, int32 of_step = 0);

/* The limit of the step under way, or else the job's own, or else the queue's. */
int32 job_attempts_limit(int32 of_queue, Jsonb *headers);

/* How many attempts those headers allow. headers is a jsonb, or 0. */
int32 job_max_attempts(int32 of_queue, Datum headers);
int32 job_max_attempts(const QueueRow *queue, const MessageRow *row);

inline bool
job_is_exhausted(const QueueRow *queue, const MessageRow *row, int32 deliveries)
{
	return deliveries > 0 && deliveries >= job_max_attempts(queue, row);
}

/*
 * How a job that no consumer has must end now. deliveries includes those that rolled back. A claim that is held counts as
 * none, so the caller must not act on the answer then.
 */
JobEnd job_due_end(const QueueRow *queue, const MessageRow *row, JobClaim claim, int32 deliveries, TimestampTz now);

/*
 * Shared memory counts deliveries that rolled back, and holds the delay after them. A backoff beyond this must be stored
 * in the row: it has to outlast a restart, and must not hold the marks back.
 */
inline bool
job_must_store_rollbacks(const QueueRow *queue, int64 remaining_delay)
{
	return queue->options.retry_delay == retry_exponential && remaining_delay > USECS_PER_MINUTE;
}

/* Do that, as if the worker had called queen.retry. Returns false if another transaction has locked or changed the row. */
bool job_store_rollbacks(MessageTable *messages, const QueueRow *queue, const MessageRow *before, int32 aborted,
						 int64 remaining_delay);

/* Has everybody who wants the job done agreed that it is deleted when it expires? Otherwise it becomes a dead letter. */
bool job_may_vanish(const QueueRow *queue, const MessageRow *row);

/* The error of a row that still has an expired receipt. It includes that of an earlier attempt. */
Datum job_timeout_error(const MessageRow *row);

/* Make that the row's last error, if the receipt is a worker's. */
void job_record_timeout(MessageRow *row);

/* Record the attempts of a row that no worker has reported: one for a receipt, and rollbacks up to so many deliveries. */
void job_count_unreported(const QueueRow *queue, const MessageRow *row, int32 deliveries);

/* Is the row's last error that of job_store_rollbacks? */
bool job_was_rolled_back(const MessageRow *row);

/*
 * Record the end of a job whose row the caller has just deleted. A receipt that is still in the row stands for an attempt
 * that timed out. For a completed job, the caller writes the history and notes the attempt.
 */
void job_end(const MessageTable *messages, const QueueRow *queue, const MessageRow *row, JobEnd end, int32 deliveries,
			 bool is_discarded = false);

/* Have the results in a job's header fail, or be cancelled. headers is a jsonb, and error a text; each may be 0. */
void job_results_end(const pg_uuid_t *tenant, const JobRef &job, Datum headers, JobEnd end, Datum error = 0);

/* Have them cancelled when a running job ends as replaced. Its attempt may still succeed. */
void job_results_end_unless_completed(const QueueRow *queue, const core::Uuid &id);

/* job_results_end for each job that a purge or drop deletes. */
inline void
job_results_purge(const pg_uuid_t *tenant, const core::Uuid &id, Datum headers)
{
	job_results_end(tenant, {0, id}, headers, JobEnd::purged);
}

/* job_end leaves this to the caller for a completed job that is needed. result is a jsonb, or 0. */
void job_end_needed(const QueueRow *queue, const core::Uuid &id, const char *fate, Datum result);

/* job_end calls this unless the job was replaced, so that put/dedup can enqueue its successor. Set by _PG_init. */
using JobEndedHook = void (*)(const QueueRow *queue, const core::Uuid &id);
extern JobEndedHook job_ended_hook;

/*
 * Call when a timer's message will never be delivered. If it is a job, this frees its dedup_key and writes its
 * history. Pass JobEnd::failed if the caller writes a dead letter. The queue is looked up unless it is given.
 */
void job_end_delayed(const TimerRow *timer, JobEnd end, const QueueRow *queue = nullptr);

/* The same for a dead letter that the caller has just deleted, and does not run again under its id. */
void job_end_dead(const QueueRow *queue, TupleTableSlot *letter, JobEnd end);

/* A purge or drop ends a queue's jobs without visiting them. The row has the old log_id. */
void jobs_end_all(const QueueRow *queue, JobEnd end);

} // namespace queen

#endif
