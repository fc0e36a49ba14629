/*
 * dead_letters.h: rows of queen.dead_letters.
 */
#ifndef QUEEN_MESSAGE_DEAD_LETTERS_H
#define QUEEN_MESSAGE_DEAD_LETTERS_H

#include "core/types.h"
#include "queue/queues.h"
#include "server/calls/errors.h"
#include "server/pg.h"

namespace queen
{

/* Insert a dead letter of any kind. The caller sets all columns but dead_id and dead_at. */
void dead_letter_insert(Datum *values, bool *nulls);

/* Columns of queen.dead_letters, from 0. */
enum DeadColumn : int
{
	dead_col_dead_id,
	dead_col_tenant,
	dead_col_queue_id,
	dead_col_queue,
	dead_col_kind,
	dead_col_partition_id,
	dead_col_partition,
	dead_col_consumer_group,
	dead_col_msg_offset,
	dead_col_message_id,
	dead_col_message,
	dead_col_payload,
	dead_col_headers,
	dead_col_attempts,
	dead_col_error,
	dead_col_enqueued_at,
	dead_col_dead_at,
	dead_col_timer_key,
	dead_col_priority,
	dead_col_dedup_hash,
	dead_col_flow,
	dead_cols,
};

/* Nil if it has none. */
core::Uuid dead_dedup_hash(TupleTableSlot *slot);

/* As MessageRow.flow. */
int16 dead_flow(TupleTableSlot *slot);

/* The queue_id of a timer's letter whose queue did not exist. It belongs to any queue with its tenant and name. */
inline constexpr int64 dead_of_no_queue = 0;

/* A selection of a queue's dead letters. */
struct DeadChoice
{
	int64 queue_id; /* dead_of_no_queue: there is none of that name */
	const pg_uuid_t *tenant;
	Name queue;
	bool has_group;
	Name group;
	bool has_ids;
	const int64 *ids; /* ascending, each once */
	int id_count;
	int64 after; /* only greater dead_ids */
};

/* Does the letter in the slot belong to this queue? */
bool dead_is_of(TupleTableSlot *slot, int64 queue_id, const pg_uuid_t *tenant, Name queue);

/* Is it one of this consumer group? */
bool dead_is_of_group(TupleTableSlot *slot, const char *group);

/* Letters under one queue_id, in dead_id order. */
struct DeadStream
{
	int64 queue_id;
	IndexScan scan;
	int64 dead_id; /* of the one in the scan's slot, when there is one */
	bool there;
};

/* The chosen letters that the latest snapshot sees, in dead_id order. */
struct DeadScan
{
	const DeadChoice *choice;
	Relation table;
	Relation index;
	Snapshot snapshot;
	DeadStream streams[2]; /* the queue's own, if it exists, and those of no queue */
	int stream_count;
	bool begun;
	int at;				  /* in choice->ids */
	TupleTableSlot *slot; /* the letter's */
};

/* mode: of the lock on the table */
void dead_scan_open(DeadScan *scan, const DeadChoice *choice, LOCKMODE mode);

/* Fetch the next letter into scan->slot. Returns false at the end. */
bool dead_scan_next(DeadScan *scan);
void dead_scan_close(DeadScan *scan);

/* Delete the letters of dead_of_no_queue with these names, waiting for their locks. Returns how many. */
int64 dead_letters_delete_of_no_queue(const pg_uuid_t *tenant, Name queue);

/* Are there any of dead_of_no_queue with these names? */
bool dead_letters_wait_for(const pg_uuid_t *tenant, Name queue);

/*
 * Find the queue whose letters are wanted. If only letters have its name, returns false and sets row->queue_id to
 * dead_of_no_queue. Raises 42704 if there are none either.
 */
bool dead_queue_find(const pg_uuid_t *tenant, Name name, QueueRow *row);

/* Is any letter chosen? Sets *kind, unless null, to the queue they need: a work queue if one has a priority. */
bool dead_letters_any(const DeadChoice *choice, QueueKind *kind);

/* The first queue from an id on that has dead letters; false when none has. */
bool dead_letters_next_queue(int64 from, int64 *queue_id);

/* Called for each letter that the next two functions have deleted from an existing queue. */
using DeadLetterExpired = void (*)(const QueueRow *queue, TupleTableSlot *letter);

/* Delete a queue's dead letters that died before a time, up to 1,000. False when none is left. Never waits. */
bool dead_letters_expire_step(const QueueRow *queue, TimestampTz before, DeadLetterExpired expired);

/*
 * The same for dead_of_no_queue, by the options of the queue that now has the name. Examines up to 1,000 letters and
 * advances *after. Returns false at the end.
 */
bool dead_letters_expire_of_no_queue(int64 *after, TimestampTz now, DeadLetterExpired expired);

} // namespace queen

#endif
