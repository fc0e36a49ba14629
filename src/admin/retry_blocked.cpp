/*
 * retry_blocked.cpp: queen.retry_blocked.
 *
 * Raises. Locks the cursors that it changes, without waiting. Works at every isolation level.
 */
#include "log/pop/cursor_moves.h"
#include "hotlist/xact_notes.h"
#include "log/catalog/partition_walk.h"
#include "message/failed_deliveries.h"
#include "server/calls/json_fields.h"
#include "server/rights/guards.h"

namespace queen
{

namespace
{

/* Returns false if the partition has no retry delay, or another transaction is changing its cursor. */
bool
end_delay(CursorMoves *moves, int64 partition_id, Snapshot snapshot)
{
	const int64 group_id = moves->group.group_id;
	const TimestampTz now = GetCurrentTimestamp();
	Cursor cursor;

	if (era_seek(&moves->cursors, {partition_id, group_id}, snapshot) == EraSeek::found)
		cursor_read(&moves->cursors, &cursor);
	if (cursor_awaits_retry(&cursor, partition_id, now))
	{
		if (era_lock(&moves->cursors, false) != EraLock::ok)
			return false;
		cursor.blocked = false;
		cursor_store(&moves->cursors, &cursor);
		era_update(&moves->cursors);
	}
	else
	{
		/* the delay after a rollback is only in shared memory */
		cursor_show_failures(partition_id, group_id, &cursor);
		if (!cursor_awaits_retry(&cursor, partition_id, now))
			return false;
	}
	failed_delivery_end_delay(own_install_id(), partition_id, group_id);
	xact_notes_pending(own_install_id(), moves->queue.queue_id, group_id, partition_id);
	return true;
}

} // namespace

/* queen.retry_blocked(queue, consumer_group, options) returns bigint */
SQL_FUNCTION(queen_retry_blocked)
{
	constexpr JsonField option_fields[] = {{"partition", TEXTOID, true}};
	NullableDatum partition;
	CursorMoves moves;
	PartitionWalk walk;
	int64 count = 0;

	guard_write("queen.retry_blocked()");
	cursor_moves_open(&moves, fcinfo, "To run a job now, use queen.run_job().");
	json_object_read(json_field_jsonb(fcinfo->args[2]), "options", option_fields, &partition, "option");

	Snapshot snapshot = register_latest_snapshot();

	if (partition.isnull)
		partition_walk_open(&walk, moves.queue.log_id, 0, snapshot);
	else
		partition_walk_open_one(&walk, moves.queue.log_id, json_field_name(partition, "partition"), moves.queue.name,
								snapshot);
	while (const PartitionRow *row = partition_walk_next(&walk))
	{
		count += end_delay(&moves, row->partition_id, snapshot);
		era_release_snapshot(&moves.cursors);
	}
	partition_walk_close(&walk);
	cursor_moves_close(&moves);
	UnregisterSnapshot(snapshot);
	PG_RETURN_INT64(count);
}

} // namespace queen
