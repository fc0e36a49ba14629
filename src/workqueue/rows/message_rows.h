/*
 * message_rows.h: the one place that inserts, locks, updates and deletes rows of queen.messages. See ../README.md.
 *
 * All of these raise. Each change is noted for the end of the transaction (scan_marks.h, counts/rollup.h).
 */
#ifndef QUEEN_WORKQUEUE_ROWS_MESSAGE_ROWS_H
#define QUEEN_WORKQUEUE_ROWS_MESSAGE_ROWS_H

#include "limits/admission.h"
#include "message/delivery_tag.h"
#include "queue/priorities.h"
#include "server/pg.h"
#include "server/tables/row_mover.h"
#include "workqueue/rows/scan_marks.h"

namespace queen
{

/* Columns of queen.messages, from 0. */
enum MessageColumn : int
{
	message_col_id,
	message_col_log_id,
	message_col_order,
	message_col_enqueued_at,
	message_col_expires_at,
	message_col_visible_at,
	message_col_delivered_at,
	message_col_receipt,
	message_col_priority,
	message_col_shard,
	message_col_attempts,
	message_col_state,
	message_col_message,
	message_col_payload,
	message_col_headers,
	message_col_last_error,
	message_col_key_hash,
	message_col_message_text, /* see message_content.h */
	message_col_ttl_chosen,
	message_col_expires_by_id,
	message_col_delivery_tag,
	message_col_dedup_hash,
	message_col_flow,
	message_col_awaited_step,
	message_cols,
};

/* The bits of the column flow. */
inline constexpr int16 flow_has_steps = 1;
inline constexpr int16 flow_is_needed = 2;
inline constexpr int16 flow_needs_unmet = 4;
inline constexpr int16 flow_wakes_on_any = 8; /* only while it waits */
inline constexpr int16 flow_compensates = 16; /* this and the next two: see ../end/README.md */
inline constexpr int16 flow_cancelled = 32;
inline constexpr int16 flow_is_compensating = 64;

/* The delay of a job that waits without a timeout. It ends before the year 9999. */
inline constexpr int64 endless_wait = 7000 * 365 * USECS_PER_DAY;

/* Each value of the sequence message_orders reserves this many enqueue orders. */
inline constexpr int64 orders_of_draw = 65536;

/* Added to the order of a message with a key, so that scans for the others can stop before these. */
inline constexpr int64 keyed_orders = INT64CONST(1) << 62;

/* The orders from here on are the side line: see take/side_line.h. */
inline constexpr int64 side_line_orders = keyed_orders + keyed_orders / 2;

/* What a call has found out about the notes on a range of jobs: see job_notes.h. */
struct NoteRange
{
	int64 log_id;
	TimestampTz from; /* of job_id_time */
	bool is_empty;
	Snapshot before; /* null until the first search, which it precedes */
};

/* The table, its indexes, and what changes rows. */
struct MessageTable
{
	Oid install_id; /* own_install_id() when the table was opened */
	Relation table;
	Relation by_id;
	mutable Relation keyed; /* opened by its first scan … */
	ResourceOwner owner;	/* … for this owner */
	bool writing;
	bool has_writer; /* opened by the first insert or update, because that is costly */
	TableWriter writer;
	RowBatch batch;		   /* of new rows */
	RowMover *mover;	   /* null until message_moves_begin */
	MemoryContext context; /* where it was opened */
	mutable NoteRange notes;
};

/* A row. Its datums point into the slot that it was read from. */
struct MessageRow
{
	ItemPointerData tid;
	int64 log_id;
	int64 order;
	int64 key_hash; /* 0: none */
	int16 priority;
	int16 flow; /* 0: it is in none */
	int32 attempts;
	bool in_flight;
	TimestampTz expires_at;
	TimestampTz visible_at; /* 0 unless it is in flight */
	DeliveryTag tag;
	JobReturns returns;
	Datum values[message_cols];
	bool nulls[message_cols];
};

/* Null if it has none. */
inline Jsonb *
message_row_headers(const MessageRow *row)
{
	return row->nulls[message_col_headers] ? nullptr : DatumGetJsonbP(row->values[message_col_headers]);
}

/* 9999-01-01, because many drivers cannot read an infinite time. */
inline constexpr TimestampTz expires_never = 2921575 * USECS_PER_DAY;

/* Of a message that enters the queue at start, with this ttl or else the queue's. */
TimestampTz expiry_of_new(const QueueRow *queue, int64 ttl, TimestampTz start);

/* Versions before 2.0 stored an expiry that nobody had chosen. This function and message_row_read take it for none. */
TimestampTz expiry_of_slot(TupleTableSlot *slot);
void message_set_expiry(MessageRow *row, TimestampTz at);

/* Use RowExclusiveLock to write. Closing makes the writes visible to this transaction. */
void message_table_open(MessageTable *messages, LOCKMODE mode);
void message_table_close(MessageTable *messages);

/* Make the messages that were inserted or moved so far visible to this transaction. */
void message_table_flush(MessageTable *messages);

void message_row_read(TupleTableSlot *slot, MessageRow *row);

/* Does a consumer have it? A rejected message is hidden, too, but has no receipt. */
inline bool
message_is_leased(const MessageRow *row, TimestampTz now)
{
	return row->in_flight && !row->nulls[message_col_receipt] && row->visible_at > now;
}

/* Was it put off by queen.postpone, run_job or retry_dead? It has not been delivered since, and visible_at may have passed. */
inline bool
message_is_postponed(const MessageRow *row)
{
	return row->in_flight && row->nulls[message_col_delivered_at];
}

/* Is it postponed until a step is written, or that wait times out? */
inline bool
message_is_waiting(const MessageRow *row, TimestampTz now)
{
	return !row->nulls[message_col_awaited_step] && row->visible_at > now;
}

inline bool
message_waits_endlessly(const MessageRow *row)
{
	return message_is_waiting(row, endless_wait / 2);
}

/* Its last delivery was no attempt. */
inline void
message_uncount_attempt(MessageRow *row)
{
	row->attempts--;
	row->returns.uncounted++;
	row->returns.requeued = false;
}

/* Does it count as never delivered? A requeue of its first attempt restores that, but makes it READY only once. */
inline bool
message_is_undelivered(const MessageRow *row)
{
	return row->attempts == 0 && (!row->in_flight || row->returns.requeued);
}

/* The end of a delay that begins now. It is never before the last delivery, even if the clock was set back. */
TimestampTz message_hidden_until(const MessageRow *row, int64 delay);

/* Hide a row, which the caller then writes, for a delay from now on. */
void message_put_off(MessageRow *row, int64 delay);

/* The same until a step is written. */
void message_begin_wait(MessageRow *row, const char *step, int64 timeout);

/* The job enters the queue anew, so that its age does not count the wait. */
void message_end_wait(MessageRow *row, TimestampTz at);

/* admission_open for a work queue. Its messages are identified by their order. */
void work_admission_open(Admission *admission, const QueueRow *queue);

/* The index in which a dequeue finds the row, and its key there. */
MarkKey message_mark(const MessageTable *messages, const MessageRow *row);
int64 message_key(const MessageRow *row);

/* Insert a message that has no receipt, at the latest when the table is closed. The commit wakes a waiter of queue_id. */
void message_insert(MessageTable *messages, MessageRow *row, int64 queue_id);

/*
 * Replace before with row. The first function returns false at once if another transaction has
 * locked or changed it. The second needs it locked; now means that the message is available at once.
 */
bool message_update_unless_locked(MessageTable *messages, const MessageRow *before, MessageRow *row, int64 queue_id);
void message_update(MessageTable *messages, const MessageRow *before, MessageRow *row, int64 queue_id, bool now);

/*
 * The cheaper way to deliver many new messages: see server/tables/row_mover.h. The first function returns false if the table
 * does not allow it. After it, message_move_unless_locked may stand in for message_update_unless_locked where
 * row_allows_move says so. The messages are missing from the table until message_moves_flush, or it is flushed or closed.
 */
bool message_moves_begin(MessageTable *messages, void (*placed)(TupleTableSlot *slot));
bool message_move_unless_locked(MessageTable *messages, const MessageRow *before, MessageRow *row, int64 queue_id);
void message_moves_flush(MessageTable *messages);

/* Replace a locked row by one that no consumer has, with another priority, expiry, state or content. */
void message_revise(MessageTable *messages, const MessageRow *before, MessageRow *row, int64 queue_id);

/*
 * Lock a row found with the snapshot. Returns false if it has changed, or is locked and we do not wait. A caller that then leaves the row
 * unchanged must call message_leave, because other scans have skipped it.
 */
bool message_lock(MessageTable *messages, const MessageRow *row, Snapshot snapshot, int64 queue_id, bool wait = true);
void message_leave(MessageTable *messages, const MessageRow *row, int64 queue_id);

/*
 * Delete a row. The first function returns false at once if another transaction has locked it, or any has changed it
 * since the snapshot. The second needs it locked.
 */
bool message_delete_unless_locked(MessageTable *messages, const MessageRow *row, Snapshot snapshot, int64 queue_id);
void message_delete(MessageTable *messages, const MessageRow *row, int64 queue_id);

/*
 * Scan a log's messages of one priority, starting at a key. Priority 0 scans all of the log's messages in the index.
 * For MarkedIndex::none, use index_scan_first with a message id. The index of expiry has all logs, and may
 * hold an expires_at that the row as read does not have.
 */
void message_scan_open(IndexScan *scan, const MessageTable *messages, MarkedIndex index, Snapshot snapshot);
void message_scan_start(IndexScan *scan, MarkedIndex index, int64 log_id, int16 priority, int64 from);

/* Open a scan of the in-flight messages that have a key, by log_id, key_hash and visible_at. */
void message_key_scan_open(IndexScan *scan, Relation table, Snapshot snapshot);

/* Like message_scan_start with an upper bound, for the indexes on times. Does not visit dead entries after the bound. */
void message_scan_start_until(IndexScan *scan, MarkedIndex index, int64 log_id, int16 priority, TimestampTz from,
							  TimestampTz until);

} // namespace queen

#endif
