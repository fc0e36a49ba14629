/*
 * history.h: finished jobs and failed attempts of the queues that have keep_finished. See README.md. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_END_HISTORY_H
#define QUEEN_WORKQUEUE_END_HISTORY_H

#include "queue/queues.h"
#include "timer_store/timer_rows.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

/* Columns of queen.finished_jobs, from 0. */
enum FinishedColumn : int
{
	finished_col_message_id,
	finished_col_queue_id,
	finished_col_finished_at,
	finished_col_enqueued_at,
	finished_col_started_at,
	finished_col_pid,
	finished_col_priority,
	finished_col_attempts,
	finished_col_state,
	finished_col_application_name,
	finished_col_role_name,
	finished_col_message,
	finished_col_payload,
	finished_col_headers,
	finished_col_result,
	finished_col_last_error,
	finished_cols,
};

/* Columns of queen.job_attempts, from 0. */
enum AttemptColumn : int
{
	attempt_col_queue_id,
	attempt_col_message_id,
	attempt_col_serial,
	attempt_col_started_at,
	attempt_col_ended_at,
	attempt_col_attempt,
	attempt_col_pid,
	attempt_col_outcome,
	attempt_col_application_name,
	attempt_col_role_name,
	attempt_col_error,
	attempt_cols,
};

/* The values of finished_jobs.state. A dead job is not finished: it is a dead letter, and can run again. */
inline constexpr const char *finished_states[] = {"cancelled", "completed", "expired", "replaced"};

inline bool
keeps_history(const QueueRow *queue)
{
	return queue->options.keep_finished != option_off;
}

/* ---- writing; these do nothing unless the queue keeps a history ---- */

/* Inserts the completed jobs of a call together. Zero it to begin. */
struct CompletedJobs
{
	MemoryContext context; /* lasts until the close */
	bool open;
	TableWriter writer;
	RowBatch batch;
	Datum application_name;
	Datum role_name;
};

/* Add a job that this session has completed. result is a jsonb, or 0. */
void history_add_completed(CompletedJobs *jobs, const QueueRow *queue, const MessageRow *row, Datum result);
void history_close_completed(CompletedJobs *jobs);

/* Add a job that has ended otherwise: a message, a delayed job, or a row of queen.dead_letters. */
void history_add_message(const QueueRow *queue, const MessageRow *row, const char *state, int32 deliveries);
void history_add_delayed(const QueueRow *queue, const TimerRow *timer, const char *state);
void history_add_letter(const QueueRow *queue, TupleTableSlot *letter, const char *state);

/* Add the attempt whose failure this session reports. The row is locked. error is a text, or 0. */
void history_add_failure(const QueueRow *queue, const MessageRow *row, Datum error);

/* Add the running attempt that a cancellation ends. The caller has deleted the row. */
void history_add_cancelled(const QueueRow *queue, const MessageRow *row);

/*
 * Add the attempts that nobody has reported: the one whose receipt is still in the row, and those that rolled back, up
 * to number deliveries. Call this with the old version after replacing or deleting a row whose receipt is void.
 */
void history_add_unreported(const QueueRow *queue, const MessageRow *row, int32 deliveries);

/* ---- reading, also on a standby ---- */

/* Open a scan by (message_id), for finished_find, or by (queue_id, state, finished_at, message_id). */
void finished_open_by_id(IndexScan *scan, Snapshot snapshot, LOCKMODE mode = AccessShareLock);
void finished_open_by_time(IndexScan *scan, Snapshot snapshot, LOCKMODE mode = AccessShareLock);

/* Fetch a queue's finished job into scan->slot. */
bool finished_find(IndexScan *scan, int64 queue_id, const core::Uuid &id);

/* Open a scan by (queue_id, message_id, serial). */
void attempts_open(IndexScan *scan, Snapshot snapshot, LOCKMODE mode = AccessShareLock);

/*
 * A job's recorded attempts, oldest first, as a JSON array of objects with the keys attempt, outcome, error, started_at,
 * ended_at, pid, application_name and role_name; 0 if there are none. scan is from attempts_open. Pass the job's row of
 * finished_jobs if it has one, because that holds the attempt that completed it.
 */
Datum attempts_as_jsonb(IndexScan *scan, int64 queue_id, const core::Uuid &id, TupleTableSlot *finished = nullptr);

} // namespace queen

#endif
