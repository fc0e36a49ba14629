/*
 * cursors.h: a consumer group's position and lease in a partition, one row of the era table log_consumers/log_cursors.
 *
 * README.md of this folder has the states and how deliveries are counted.
 */
#ifndef QUEEN_LOG_SEGMENTS_CURSORS_H
#define QUEEN_LOG_SEGMENTS_CURSORS_H

#include "core/completions.h"
#include "core/lease_token.h"
#include "log/segments/replay_range.h"
#include "message/delivery_tag.h"
#include "queue/queue_options.h"
#include "server/tables/era_table.h"

namespace queen
{

extern const EraTable cursor_table;

/* With unlimited deliveries, a message's count stops here. An export accepts no more. */
inline constexpr int32 max_counted_deliveries = 1000000000;

struct Cursor
{
	int64 committed = -1; /* last completed offset */
	bool leased = false;
	int64 batch_end = -1;  /* last offset under lease */
	int32 batch_count = 0; /* messages under lease that are not completed */
	core::Uuid lease{};
	TimestampTz lease_until = 0;
	bool has_last_lease = false; /* something was completed */
	core::Uuid last_lease{};	 /* completed last; zeros where all was by auto_ack */
	int64 attempt_offset = -1;
	int32 attempts = 0;		 /* deliveries of the message at attempt_offset */
	int64 delivered_to = -1; /* messages after attempt_offset, up to here, were delivered once */
	bool blocked = false;
	TimestampTz blocked_until = 0;
	text *last_error = nullptr;		 /* may point into the handle's row */
	DeliveryTag tag{};				 /* of the lease, and of the message at attempt_offset */
	core::Completions completions{}; /* cursor_advance and cursor_move keep them */
	ReplayRange replay{};
};

/* The row that the last era_seek found. */
void cursor_read(const EraHandle *handle, Cursor *cursor);

/* A row of queen.log_cursors from any scan; keys receives partition id and group id. */
void cursor_read_slot(TupleTableSlot *slot, int64 *keys, Cursor *cursor);

/* Only its `committed`. */
int64 cursor_committed(TupleTableSlot *slot);

/* The option completed_retention decides which times of completions are worth keeping. Acks go by the last claim's. */
void cursor_set_retention(Cursor *cursor, int64 completed_retention);

/* Like cursor_read_slot, of a row's columns. */
void cursor_read_columns(const Datum *values, const bool *nulls, int64 *keys, Cursor *cursor);

/* Put a cursor into the handle's values, for era_update or era_insert_state. */
void cursor_store(EraHandle *handle, const Cursor *cursor);

/*
 * Finds how far groups have got in a partition: nothing that a cursor has passed can still become visible. The caller
 * checks one more group, newest first, for each segment that it visits. So the work is bounded by those segments,
 * however many groups there are.
 */
struct CursorWalk
{
	IndexScan scan;
	int64 partition_id;
	int64 group_below; /* groups from this id on have been checked */
	int64 furthest;	   /* the greatest committed so far */
};

/* handle may be open to read. */
void cursor_walk_open(CursorWalk *walk, const EraHandle *handle, int64 partition_id, Snapshot snapshot);

/* Has a cursor passed the offset? Checks at most one more group, so false proves nothing. */
bool cursor_walk_passed(CursorWalk *walk, int64 offset);

void cursor_walk_close(CursorWalk *walk);

/* Set committed to offset, as if nothing after it had been delivered: no lease, no count, not blocked. */
void cursor_move(Cursor *cursor, int64 offset);

/* How often the message at offset, the first that is not completed, was delivered and not completed. */
int32 cursor_deliveries(const Cursor *cursor, int64 offset);

/* How many of the last of those deliveries have ended without a verdict. */
int32 cursor_crashes(const Cursor *cursor, int64 offset);

/* With unlimited deliveries, a head whose leases keep expiring waits like one that fails: until then, or 0 if it need not. */
TimestampTz cursor_crash_backoff(const Cursor *cursor, int64 head, const QueueOptions *options);

/* End the expired lease with that delay, which views then show and queen.retry_blocked can end. */
void cursor_back_off(Cursor *cursor, TimestampTz until);

/* Is the cursor in a retry delay? That ends when retention deletes the message that failed. Raises. */
bool cursor_awaits_retry(const Cursor *cursor, int64 partition_id, TimestampTz now);

/* The lease is over, its messages are completed: forget it, keep its token to recognize a repeated ack. */
void cursor_complete_lease(Cursor *cursor);

/* Complete up to offset. Later messages have their own delivery counts. */
void cursor_advance(Cursor *cursor, int64 offset);

/* The leased message at offset failed: complete those before it, and uncount the delivery of those after it. */
void cursor_fail(Cursor *cursor, int64 offset);

/* Keep the beginning of an error, unless that is null. A dead letter keeps all of it. */
void cursor_set_error(Cursor *cursor, text *error);

/* The lease is given back: its delivery does not count. */
void cursor_uncount_delivery(Cursor *cursor);

/*
 * Add the head's failed deliveries to a cursor that was just read, and return their number. If there are any, the
 * cursor is blocked for the retry delay. own: this transaction wrote the cursor, so what it added then is left out. The
 * caller holds no lock yet; failures counted later are for the next claim.
 */
int32 cursor_add_failures(Oid install_id, int64 partition_id, int64 group_id, int64 head, bool own, Cursor *cursor);

/* The same for views, which do not search for the head: it is the message that failed, if that is still there. */
void cursor_show_failures(int64 partition_id, int64 group_id, Cursor *cursor);

} // namespace queen

#endif
