/*
 * cursors.cpp: a consumer group's position and lease in a partition. See cursors.h.
 *
 * Raises. No locks of its own (the era table's row locks). Runs in backends.
 */
#include "log/segments/cursors.h"

#include "log/catalog/push_feed.h"
#include "log/segments/log_reader.h"
#include "log/segments/starts.h"
#include "message/failed_deliveries.h"
#include "server/calls/clipping.h"
#include "server/calls/uuids.h"
#include "server/processes/handler_slots.h"

namespace queen
{

namespace
{

/* Columns of queen.log_cursors, from 0. */
enum CursorColumn : int
{
	col_partition_id,
	col_group_id,
	col_era,
	col_changes,
	col_committed,
	col_batch_end,
	col_batch_count,
	col_lease,
	col_lease_until,
	col_last_lease,
	col_attempt_offset,
	col_attempts,
	col_delivered_to,
	col_blocked_until,
	col_last_error,
	col_delivery_tag,
	col_completions,
	col_replay_from,
	col_replay_to,
	col_replay_letter,
	cursor_cols,
};
static_assert(cursor_cols <= era_max_columns);

} // namespace

const EraTable cursor_table = {Table::log_consumers, Table::log_cursors, 2, cursor_cols};

static void
read_columns(const Datum *v, const bool *n, Cursor *cursor)
{
	*cursor = {};
	cursor->committed = DatumGetInt64(v[col_committed]);
	cursor->leased = !n[col_lease];
	if (cursor->leased)
	{
		cursor->batch_end = DatumGetInt64(v[col_batch_end]);
		cursor->batch_count = DatumGetInt32(v[col_batch_count]);
		cursor->lease = uuid_from_datum(v[col_lease]);
		cursor->lease_until = DatumGetTimestampTz(v[col_lease_until]);
	}
	cursor->has_last_lease = !n[col_last_lease];
	if (cursor->has_last_lease)
		cursor->last_lease = uuid_from_datum(v[col_last_lease]);
	cursor->attempt_offset = DatumGetInt64(v[col_attempt_offset]);
	cursor->attempts = DatumGetInt32(v[col_attempts]);
	cursor->delivered_to = DatumGetInt64(v[col_delivered_to]);
	cursor->blocked = !n[col_blocked_until];
	if (cursor->blocked)
		cursor->blocked_until = DatumGetTimestampTz(v[col_blocked_until]);
	if (!n[col_last_error])
		cursor->last_error = DatumGetTextPP(v[col_last_error]);
	cursor->tag = delivery_tag_read(v[col_delivery_tag], n[col_delivery_tag], cursor->leased);
	if (!n[col_replay_to])
		cursor->replay = {DatumGetInt64(v[col_replay_from]), DatumGetInt64(v[col_replay_to]),
						  DatumGetInt64(v[col_replay_letter])};
	if (!n[col_completions])
	{
		const bytea *stored = DatumGetByteaPP(v[col_completions]);

		core::completions_load(&cursor->completions, {(const uint8 *) VARDATA_ANY(stored), VARSIZE_ANY_EXHDR(stored)});
	}
}

void
cursor_read(const EraHandle *handle, Cursor *cursor)
{
	read_columns(handle->values, handle->nulls, cursor);
}

void
cursor_read_slot(TupleTableSlot *slot, int64 *keys, Cursor *cursor)
{
	Datum values[cursor_cols];
	bool nulls[cursor_cols];

	read_columns(slot, cursor_cols, values, nulls);
	cursor_read_columns(values, nulls, keys, cursor);
}

int64
cursor_committed(TupleTableSlot *slot)
{
	return slot_int8(slot, col_committed);
}

void
cursor_read_columns(const Datum *values, const bool *nulls, int64 *keys, Cursor *cursor)
{
	keys[0] = DatumGetInt64(values[col_partition_id]);
	keys[1] = DatumGetInt64(values[col_group_id]);
	read_columns(values, nulls, cursor);
}

void
cursor_store(EraHandle *handle, const Cursor *cursor)
{
	Datum *v = handle->values;
	bool *n = handle->nulls;

	cursor_change_note();
	for (int i = col_committed; i < cursor_cols; i++)
		n[i] = false;
	v[col_committed] = Int64GetDatum(cursor->committed);
	n[col_batch_end] = n[col_batch_count] = n[col_lease] = n[col_lease_until] = !cursor->leased;
	if (cursor->leased)
	{
		v[col_batch_end] = Int64GetDatum(cursor->batch_end);
		v[col_batch_count] = Int32GetDatum(cursor->batch_count);
		v[col_lease] = uuid_to_datum(cursor->lease);
		v[col_lease_until] = TimestampTzGetDatum(cursor->lease_until);
	}
	n[col_last_lease] = !cursor->has_last_lease;
	if (cursor->has_last_lease)
		v[col_last_lease] = uuid_to_datum(cursor->last_lease);
	v[col_attempt_offset] = Int64GetDatum(cursor->attempt_offset);
	v[col_attempts] = Int32GetDatum(cursor->attempts);
	v[col_delivered_to] = Int64GetDatum(cursor->delivered_to);
	n[col_blocked_until] = !cursor->blocked;
	if (cursor->blocked)
		v[col_blocked_until] = TimestampTzGetDatum(cursor->blocked_until);
	n[col_last_error] = cursor->last_error == nullptr;
	if (cursor->last_error != nullptr)
		v[col_last_error] = PointerGetDatum(cursor->last_error);
	delivery_tag_store(cursor->tag, cursor->leased, &v[col_delivery_tag], &n[col_delivery_tag]);
	n[col_replay_from] = n[col_replay_to] = n[col_replay_letter] = cursor->replay.to <= cursor->committed;
	v[col_replay_from] = Int64GetDatum(cursor->replay.from);
	v[col_replay_to] = Int64GetDatum(cursor->replay.to);
	v[col_replay_letter] = Int64GetDatum(cursor->replay.next_letter);
	n[col_completions] = cursor->completions.size == 0;
	if (!n[col_completions])
		v[col_completions] = PointerGetDatum(
			cstring_to_text_with_len((const char *) cursor->completions.bytes, cursor->completions.size));
}

void
cursor_set_retention(Cursor *cursor, int64 completed_retention)
{
	core::completions_set_retention(&cursor->completions,
									completed_retention == option_off ? core::completions_never : completed_retention);
}

void
cursor_walk_open(CursorWalk *walk, const EraHandle *handle, int64 partition_id, Snapshot snapshot)
{
	index_scan_open(&walk->scan, handle->state, handle->state_index, snapshot);
	walk->partition_id = partition_id;
	walk->group_below = PG_INT64_MAX;
	walk->furthest = -1;
}

bool
cursor_walk_passed(CursorWalk *walk, int64 offset)
{
	IndexScan *scan = &walk->scan;

	if (offset <= walk->furthest)
		return true;
	if (walk->group_below == 0)
		return false;
	/* the newest era of the next lower group, which skips its dead versions */
	if (!index_scan_first(scan, {walk->partition_id, {key_below, walk->group_below}}, BackwardScanDirection))
	{
		walk->group_below = 0;
		return false;
	}
	walk->group_below = slot_int8(scan->slot, col_group_id);
	walk->furthest = Max(walk->furthest, slot_int8(scan->slot, col_committed));
	return offset <= walk->furthest;
}

void
cursor_walk_close(CursorWalk *walk)
{
	index_scan_close(&walk->scan);
}

void
cursor_move(Cursor *cursor, int64 offset)
{
	cursor_seek_note();
	core::completions_move(&cursor->completions, cursor->committed, offset, GetCurrentTimestamp());
	/* last_lease stays, so that a repeated ack is still recognized */
	*cursor = {.committed = offset,
			   .has_last_lease = cursor->has_last_lease,
			   .last_lease = cursor->last_lease,
			   .completions = cursor->completions};
}

int32
cursor_deliveries(const Cursor *cursor, int64 offset)
{
	if (cursor->attempt_offset == offset)
		return Min(cursor->attempts, max_counted_deliveries - 1);
	return offset <= cursor->delivered_to ? 1 : 0;
}

int32
cursor_crashes(const Cursor *cursor, int64 offset)
{
	const int32 deliveries = cursor_deliveries(cursor, offset);

	/* a verdict would have uncounted the messages after the head */
	return cursor->attempt_offset == offset ? Min(cursor->tag.unreported, deliveries) : deliveries;
}

TimestampTz
cursor_crash_backoff(const Cursor *cursor, int64 head, const QueueOptions *options)
{
	const int32 crashes = cursor_crashes(cursor, head);

	/* a single crash is seldom the message's fault */
	if (options->max_deliveries != unlimited_deliveries || !cursor->leased || crashes < 2)
		return 0;

	constexpr int64 longest = 12 * USECS_PER_HOUR;
	int64 delay = retry_delay_of(options, crashes);

	/* each crash may cost other messages their attempts, and that of a handler may be the whole server's */
	if (crashes >= 5)
		delay = is_handler_key(cursor->tag.worker) ? longest
												   : Max(delay, Min(USECS_PER_SEC << Min(crashes - 1, 16), longest));

	const TimestampTz until = cursor->lease_until + delay;

	return until > GetCurrentTimestamp() ? until : 0;
}

void
cursor_back_off(Cursor *cursor, TimestampTz until)
{
	cursor->leased = false;
	cursor->blocked = true;
	cursor->blocked_until = until;
	cursor->last_error = cstring_to_text(psprintf("its last %d leases have expired", cursor->tag.unreported));
}

bool
cursor_awaits_retry(const Cursor *cursor, int64 partition_id, TimestampTz now)
{
	LogStart start;

	if (!cursor->blocked || cursor->blocked_until <= now)
		return false;
	log_start_read(partition_id, &start);
	return start.offset <= cursor->attempt_offset;
}

void
cursor_complete_lease(Cursor *cursor)
{
	Assert(cursor->leased);
	cursor->leased = false;
	cursor->has_last_lease = true;
	cursor->last_lease = cursor->lease;
}

void
cursor_advance(Cursor *cursor, int64 offset)
{
	core::completions_move(&cursor->completions, cursor->committed, offset, GetCurrentTimestamp());
	cursor->committed = offset;
	cursor->blocked = false;
	if (cursor->attempt_offset <= offset)
	{
		cursor->attempts = cursor->tag.unreported = 0;
		cursor->last_error = nullptr;
	}
}

void
cursor_fail(Cursor *cursor, int64 offset)
{
	const int32 deliveries = cursor_deliveries(cursor, offset);

	Assert(cursor->leased);
	Assert(cursor->committed < offset && offset <= cursor->batch_end);
	/* delivered_to equals batch_end only if this batch set it, and then counts only this delivery */
	if (cursor->delivered_to == cursor->batch_end)
		cursor->delivered_to = offset;
	cursor_advance(cursor, offset - 1);
	cursor->attempt_offset = offset;
	cursor->attempts = deliveries;
	cursor->tag = {};
}

void
cursor_set_error(Cursor *cursor, text *error)
{
	constexpr int max_bytes = 1000;

	if (error != nullptr)
		cursor->last_error = cstring_to_text_with_len(
			VARDATA_ANY(error), clipped_length(VARDATA_ANY(error), (int) VARSIZE_ANY_EXHDR(error), max_bytes));
}

void
cursor_uncount_delivery(Cursor *cursor)
{
	const bool head_is_left = cursor->attempt_offset > cursor->committed;

	Assert(cursor->leased);
	cursor->tag.unreported--;
	if (head_is_left && cursor->attempts > 1)
	{
		cursor->attempts--;
		return;
	}
	/* this was the first delivery of all remaining messages */
	if (head_is_left)
		cursor->attempts = 0;
	cursor->delivered_to = cursor->committed;
}

int32
cursor_add_failures(Oid install_id, int64 partition_id, int64 group_id, int64 head, bool own, Cursor *cursor)
{
	const CacheKey key = {install_id, partition_id, group_id};
	const int32 deliveries = cursor_deliveries(cursor, head);
	FailedHead failed;
	const int32 aborted = failed_delivery_count(&key, head, own, &failed);

	if (aborted > 0)
	{
		cursor->blocked = true;
		cursor->blocked_until = failed.not_before;
		cursor->delivered_to = Max(cursor->delivered_to, failed.delivered_to);
		cursor->attempt_offset = head;
		cursor->attempts = (int32) Min((int64) deliveries + aborted, max_counted_deliveries);
	}
	return aborted;
}

void
cursor_show_failures(int64 partition_id, int64 group_id, Cursor *cursor)
{
	const CacheKey key = {own_install_id(), partition_id, group_id};
	const int64 head = failed_delivery_head(&key);
	SegmentTable segments;

	if (head <= cursor->committed)
		return;
	segment_table_open(&segments);
	if (log_count_messages(&segments, partition_id, head, head) > 0)
		(void) cursor_add_failures(key.install_id, partition_id, group_id, head, false, cursor);
	segment_table_close(&segments);
}

} // namespace queen
