/*
 * seek.cpp: queen.seek, seek_to_time, seek_to_end.
 *
 * Raises. Waits for and locks the group's cursors in partition order, and after each one briefly takes the partition's
 * seek lock. Works at every isolation level.
 */
#include "hotlist/xact_notes.h"
#include "limits/admission.h"
#include "log/catalog/groups.h"
#include "log/catalog/partition_walk.h"
#include "log/segments/partition_lock.h"
#include "log/segments/positions.h"
#include "message/failed_deliveries.h"
#include "queue/queues.h"
#include "server/errors.h"
#include "server/guards.h"
#include "server/rights.h"
#include "server/settings.h"

namespace queen
{

namespace
{

enum class SeekTo
{
	offset,
	time,
	end,
};

struct Seek
{
	SeekTo to;
	int64 offset;
	TimestampTz at;
	int64 queue_id;
	int64 group_id;
	const char *queue;
	SegmentTable segments;
	EraHandle cursors;
	LogPositions positions;
};

/* Lock the group's cursor, waiting if necessary, or begin to create it. Returns true if it is new. */
bool
lock_cursor(EraHandle *cursors, int64 partition_id, int64 group_id, Cursor *cursor)
{
	for (;;)
	{
		Snapshot snapshot = register_latest_snapshot();
		EraSeek found = era_seek(cursors, {partition_id, group_id}, snapshot);
		bool is_new = false;
		bool locked = false;

		CHECK_FOR_INTERRUPTS();
		*cursor = {};
		if (found == EraSeek::absent)
			is_new = era_create(cursors);
		else if (found == EraSeek::found)
		{
			cursor_read(cursors, cursor);
			/* the row may have changed while we waited: then look again */
			locked = era_lock(cursors, true) == EraLock::ok;
		}
		/* *cursor no longer needs the row, except for what cursor_move resets */
		era_release_snapshot(cursors);
		UnregisterSnapshot(snapshot);
		if (is_new || locked)
			return is_new;
		if (found == EraSeek::running)
			era_wait_for_creator(cursors);
	}
}

void
move_cursor(Seek *seek, const PartitionRow *partition)
{
	Cursor cursor;
	PartitionEnds ends;
	bool is_new = lock_cursor(&seek->cursors, partition->partition_id, seek->group_id, &cursor);
	const int64 partition_id = partition->partition_id;
	Snapshot snapshot;
	int64 target;

	/*
	 * Retention reads cursors under this lock: either we see the log's new start, or it sees the cursor that we write.
	 */
	if (!partition_seek_lock(partition_id))
		raise_partition_locked(partition->name, seek->queue);
	/* take the snapshot after the waits, to see the current end */
	snapshot = register_latest_snapshot();
	log_ends(&seek->positions, partition_id, snapshot, &ends);
	target = ends.last;
	if (seek->to == SeekTo::offset)
		target = seek->offset - 1;
	else if (seek->to == SeekTo::time)
		target = log_before_time(&seek->positions, partition_id, &ends, seek->at, snapshot);
	cursor_move(&cursor, log_settled(&seek->positions, partition_id, &ends, target, snapshot));
	UnregisterSnapshot(snapshot);
	Assert(holds_seek_lock(partition_id));
	cursor_store(&seek->cursors, &cursor);
	if (is_new)
		era_insert_state(&seek->cursors);
	else
		era_update(&seek->cursors);
	partition_seek_unlock(partition_id);
	admission_release(scope_id(own_install_id(), seek->queue_id, seek->group_id), seek->queue_id, partition_id);
	failed_delivery_forget(own_install_id(), partition_id, seek->group_id);
	xact_notes_pending(own_install_id(), seek->queue_id, seek->group_id, partition_id);
}

/* Read the arguments queue, consumer_group and partition, and move the cursors. */
Datum
run(FunctionCallInfo fcinfo, int partition_argno, Seek *seek)
{
	const bool pinned = !PG_ARGISNULL(partition_argno);
	Name queue_name = queue_argument(fcinfo, Right::admin);
	Name group_name = name_argument(fcinfo, 1, "consumer_group");
	Name partition_name = {};
	QueueRow queue;
	GroupRow group;
	Snapshot snapshot;
	PartitionWalk walk;
	int64 count = 0;

	if (pinned)
		partition_name = name_argument(fcinfo, partition_argno, "partition");
	queue_get_log(setting_tenant(), queue_name, hint_for_seek, &queue);
	if (!group_find(queue.queue_id, group_name, &group))
		raise_unknown_group(queue.name, group_name);
	xact_notes_set_changed();
	seek->queue_id = queue.queue_id;
	seek->group_id = group.group_id;
	seek->queue = queue.name;

	snapshot = register_latest_snapshot();
	if (pinned)
		partition_walk_open_one(&walk, queue.log_id, partition_name, queue.name, snapshot);
	else
		partition_walk_open(&walk, queue.log_id, 0, snapshot);
	segment_table_open(&seek->segments);
	era_open(&seek->cursors, &cursor_table);
	log_positions_open(&seek->positions, &seek->segments, &seek->cursors);
	while (const PartitionRow *partition = partition_walk_next(&walk))
	{
		move_cursor(seek, partition);
		count++;
	}
	log_positions_close(&seek->positions);
	era_close(&seek->cursors);
	segment_table_close(&seek->segments);
	partition_walk_close(&walk);
	UnregisterSnapshot(snapshot);
	return Int64GetDatum(count);
}

} // namespace

QUEEN_FUNCTION(queen_seek)
QUEEN_FUNCTION(queen_seek_to_time)
QUEEN_FUNCTION(queen_seek_to_end)

/* queen.seek(queue, consumer_group, msg_offset bigint, partition) returns bigint */
Datum
queen_seek(PG_FUNCTION_ARGS)
{
	Seek seek = {};

	guard_write("queen.seek()");
	if (PG_ARGISNULL(2))
		raise_null_argument("msg_offset");
	seek.to = SeekTo::offset;
	seek.offset = PG_GETARG_INT64(2);
	if (seek.offset < 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("msg_offset %lld is out of range", (long long) seek.offset), errhint("Offsets begin at 0.")));
	return run(fcinfo, 3, &seek);
}

/* queen.seek_to_time(queue, consumer_group, at timestamptz, partition) returns bigint */
Datum
queen_seek_to_time(PG_FUNCTION_ARGS)
{
	Seek seek = {};

	guard_write("queen.seek_to_time()");
	if (PG_ARGISNULL(2))
		raise_null_argument("at");
	seek.to = SeekTo::time;
	seek.at = PG_GETARG_TIMESTAMPTZ(2);
	return run(fcinfo, 3, &seek);
}

/* queen.seek_to_end(queue, consumer_group, partition) returns bigint */
Datum
queen_seek_to_end(PG_FUNCTION_ARGS)
{
	Seek seek = {};

	guard_write("queen.seek_to_end()");
	seek.to = SeekTo::end;
	return run(fcinfo, 2, &seek);
}

} // namespace queen
