/*
 * job_notes.h: what is recorded about a job when its own row is locked or gone. All functions raise.
 *
 * A note is a row of queen.job_keys whose key_hash is made from the job's id. Functions wait only where they say so,
 * and callers must bound that.
 */
#ifndef QUEEN_WORKQUEUE_ROWS_JOB_NOTES_H
#define QUEEN_WORKQUEUE_ROWS_JOB_NOTES_H

#include "core/types.h"
#include "server/memory/containers.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

/* Columns of queen.job_keys, from 0. */
enum JobKeyColumn : int
{
	job_key_col_log_id,
	job_key_col_hash,
	job_key_col_message_id,
	job_key_col_enqueued_at,
	job_key_cols,
};

/* The values are stored: they change the version bits of the id. */
enum class JobNote : uint8
{
	lost = 0x00,	  /* it ended without doing its work, so it rejects no duplicate */
	cancelled = 0x10, /* it is not delivered again; the only note that needs no dedup_key */
	met = 0x20,		  /* a duplicate arrived while a consumer had it; open producers lock this note */
	wanted = 0x40,	  /* it stands for a duplicate that would have lived longer, so it must not expire unseen */
	passed = 0x60,	  /* it was lost, and a newer job has taken its dedup_key */
	replaced = 0x80,  /* it is not delivered again */
	forced = 0xa0,	  /* beside cancelled: not even to compensate */
};

/* When an id was made, rounded down to a millisecond. */
TimestampTz job_id_time(const core::Uuid &id);

/* Does nothing in a queue without dedup keys. */
void job_note_add(int64 log_id, const core::Uuid &id, JobNote note);

/* Is the note committed, or our own? */
bool job_note_exists(int64 log_id, const core::Uuid &id, JobNote note);

/* Is this row of queen.job_keys a note, and not a key? */
bool job_note_is_row(TupleTableSlot *slot);
bool job_note_is_row(TupleTableSlot *slot, JobNote note);

/*
 * Keep a job from being delivered again: until this transaction ends, and for ever if it commits. Waits for another
 * transaction that has done so.
 */
void job_note_cancel(int64 log_id, const core::Uuid &id);

/* Has the job been cancelled? Waits for an open transaction that cancels it. */
bool job_note_await_cancel(int64 log_id, const core::Uuid &id);

/* The same without that wait. *open is the transaction, or invalid. */
bool job_note_find_cancel(int64 log_id, const core::Uuid &id, TransactionId *open);

/* Would a job with these bits of flow survive that note, in order to compensate? */
bool job_note_spares(int64 log_id, const core::Uuid &id, int16 flow);

/* The ids of all jobs with that note. */
LocalArray<core::Uuid> job_notes_cancelled(int64 log_id);

/* A job that has ended starts anew: delete what would end it again, or free its dedup_key. It must not be cancelled. */
void job_notes_clear(int64 log_id, const core::Uuid &id);

/* Keep a job that a consumer has from being delivered again until this transaction ends. The caller has locked its key. */
void job_note_hold(int64 log_id, const core::Uuid &id);

/* What queen.cancel_job, or producers of its dedup_key, have done to a job while a consumer had it. */
enum class JobClaim
{
	none,
	held, /* by a transaction that is still open */
	replaced,
	cancelled,
	compensation, /* one of those two, but it has asked to compensate, and its row is yet to be marked */
};

/* The slot has a row of queen.messages. The first deliveries of a call mostly share one lookup. */
JobClaim job_note_claim(const MessageTable *messages, TupleTableSlot *message);

} // namespace queen

#endif
