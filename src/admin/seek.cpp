/*
 * seek.cpp: queen.seek, seek_to_time, seek_to_end.
 *
 * Raises. Waits for and locks the group's cursors in partition order, and after each one briefly takes the partition's
 * seek lock. Works at every isolation level.
 */
#include "admin/cursor_moves.h"
#include "log/catalog/partition_walk.h"
#include "log/segments/partition_lock.h"
#include "server/call_site.h"
#include "server/errors.h"
#include "server/guards.h"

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
	CursorMoves moves;
	bool counts_skipped;
	int64 skipped; /* messages */
	int64 skipped_partitions;
};

void
move_cursor(Seek *seek, const PartitionRow *partition)
{
	const int64 partition_id = partition->partition_id;
	const LogPositions *positions = &seek->moves.positions;
	Cursor cursor;
	const bool is_new = cursor_moves_lock(&seek->moves, partition_id, &cursor);
	int64 from = cursor.committed;
	PartitionEnds ends;
	Snapshot snapshot;
	int64 target;

	/*
	 * Retention reads cursors under this lock: either we see the log's new start, or it sees the cursor that we write.
	 */
	if (!partition_seek_lock(partition_id))
		raise_partition_locked(partition->name, seek->moves.queue.name);
	/* take the snapshot after the waits, to see the current end */
	snapshot = register_latest_snapshot();
	log_ends(positions, partition_id, snapshot, &ends);
	if (is_new && seek->counts_skipped)
		from = group_start_in(positions, partition_id, &seek->moves.group, &ends, snapshot, false);
	target = ends.last;
	if (seek->to == SeekTo::offset)
		target = seek->offset - 1;
	else if (seek->to == SeekTo::time)
		target = log_before_time(positions, partition_id, &ends, seek->at, snapshot);
	cursor_move(&cursor, log_settled(positions, partition_id, &ends, target, snapshot));
	UnregisterSnapshot(snapshot);
	Assert(holds_seek_lock(partition_id));
	cursor_moves_store(&seek->moves, partition_id, &cursor, is_new);
	partition_seek_unlock(partition_id);
	if (seek->counts_skipped && cursor.committed > from)
	{
		const int64 skipped = log_count_messages(&seek->moves.segments, partition_id, from + 1, cursor.committed);

		seek->skipped += skipped;
		seek->skipped_partitions += skipped > 0;
	}
}

void
warn_of_skipped(const Seek *seek)
{
	ereport(WARNING, (errmsg_plural("seek without a partition skipped %lld message",
									"seek without a partition skipped %lld messages", (unsigned long) seek->skipped,
									(long long) seek->skipped),
					  errdetail_plural("Consumer group \"%s\" of queue \"%s\" moved forward in %lld partition.",
									   "Consumer group \"%s\" of queue \"%s\" moved forward in %lld partitions.",
									   (unsigned long) seek->skipped_partitions, seek->moves.group.name,
									   seek->moves.queue.name, (long long) seek->skipped_partitions),
					  errhint("Each partition has its own offsets. To skip a single message, use queen.skip().")));
}

/* Read the arguments queue, consumer_group and partition, and move the cursors. */
Datum
run(FunctionCallInfo fcinfo, int partition_argno, Seek *seek)
{
	const bool pinned = has_filter(fcinfo, partition_argno, "partition");
	const QueueRow *queue = &seek->moves.queue;
	Snapshot snapshot;
	PartitionWalk walk;
	int64 count = 0;

	cursor_moves_open(&seek->moves, fcinfo, hint_for_seek);
	/* a time and the end mean the same in all partitions, but an offset was probably meant for one */
	seek->counts_skipped = !pinned && seek->to == SeekTo::offset;
	snapshot = register_latest_snapshot();
	if (pinned)
		partition_walk_open_one(&walk, queue->log_id, name_argument(fcinfo, partition_argno, "partition"), queue->name,
								snapshot);
	else
		partition_walk_open(&walk, queue->log_id, 0, snapshot);
	while (const PartitionRow *partition = partition_walk_next(&walk))
	{
		move_cursor(seek, partition);
		count++;
	}
	partition_walk_close(&walk);
	UnregisterSnapshot(snapshot);
	cursor_moves_close(&seek->moves);
	if (seek->skipped > 0)
		warn_of_skipped(seek);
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
