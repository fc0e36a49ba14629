/*
 * type_notes.h: what a transaction has done to jobs, which its commit adds to the figures of their types.
 *
 * A rollback, even to a savepoint, discards the notes, and counts each job that was started as failed. Noting raises.
 */
#ifndef QUEEN_WORKQUEUE_STATS_TYPE_NOTES_H
#define QUEEN_WORKQUEUE_STATS_TYPE_NOTES_H

#include "queue/queues.h"
#include "server/transactions/xact.h"
#include "workqueue/rows/message_rows.h"
#include "workqueue/stats/type_table.h"

namespace queen
{

using core::JobOutcome;

extern const TransactionParticipant type_notes_participant;

/* The errors of attempts that nobody has reported. */
inline constexpr char timeout_error[] = "timed out before its worker answered";
inline constexpr char rollback_error[] = "the transaction that took the job was rolled back";

/* The type under which a job is counted. */
Name type_of_row(const MessageRow *row);

/* error is a text, or 0. */
void type_note(const QueueRow *queue, const MessageRow *row, const core::JobSample &sample, Datum error = 0);

/* A job is delivered. The row is the one from before. */
void type_note_start(const QueueRow *queue, const MessageRow *row, int32 attempt, TimestampTz now);

/* The delivery that is still in the row has ended. */
void type_note_attempt(const QueueRow *queue, const MessageRow *row, JobOutcome outcome, Datum error = 0,
					   int64 delay = 0);

/* A dead job is deleted. */
void type_note_discarded(const QueueRow *queue, TupleTableSlot *letter);

/* Call type_table_forget when this transaction commits. */
void type_note_forget(int64 queue_id, Forget what);

} // namespace queen

#endif
