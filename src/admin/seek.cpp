/*
 * seek.cpp: queen.seek, seek_to_time, seek_to_end.
 *
 * Raises. Waits for redrives of the queue. Then waits for and locks the group's cursors in partition order, and after each one may briefly take the
 * partition's seek lock. Works at every isolation level.
 */
#include "log/pop/cursor_moves.h"
#include "admin/seek_retention.h"
#include "log/catalog/partition_walk.h"
#include "log/segments/ends_walk.h"
#include "log/segments/partition_lock.h"
#include "log/segments/replay.h"
#include "log/segments/starts.h"
#include "server/calls/call_site.h"
#include "server/calls/errors.h"
#include "server/calls/json.h"
#include "server/rights/guards.h"
#include "server/tables/era_batch.h"
#include "server/transactions/audit.h"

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
	bool moved_forward;
};

int64
wanted_offset(const Seek *seek, int64 partition_id, const PartitionEnds *ends, Snapshot snapshot)
{
	if (seek->to == SeekTo::offset)
		return seek->offset - 1;
	if (seek->to == SeekTo::time)
		return log_before_push(&seek->moves.positions, partition_id, ends, seek->at, snapshot);
	return ends->last;
}

/* Retention reads cursors under this lock: either we see the log's new start, or it sees the cursor that we write. */
void
lock_against_retention(const Seek *seek, const PartitionRow *partition)
{
	if (!partition_seek_lock(partition->partition_id))
		raise_partition_locked(partition->name, seek->moves.queue.name);
}

/* Begin a replay at the target, unless one stands there. One that went on after a gap would pass over that gap's copies. */
void
move_and_replay(Cursor *cursor, int64 target, const PartitionEnds *ends)
{
	const ReplayRange replay = cursor->replay;
	const bool goes_on = replay.from <= cursor->committed && cursor->committed == target && target < replay.to;

	cursor_move(cursor, target);
	if (goes_on)
		cursor->replay = replay;
	else if (target < ends->last)
		replay_begin(cursor);
}

/* Move a cursor, waiting for it if necessary. */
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

	lock_against_retention(seek, partition);
	/* take the snapshot after the waits, to see the current end */
	snapshot = register_latest_snapshot();
	log_ends(positions, partition_id, snapshot, &ends);
	if (is_new)
		from = group_start_in(positions, partition_id, &seek->moves.group, &ends, snapshot, false);
	target = wanted_offset(seek, partition_id, &ends, snapshot);
	move_and_replay(&cursor, log_settled(positions, partition_id, &ends, target, snapshot), &ends);
	UnregisterSnapshot(snapshot);
	Assert(holds_seek_lock(partition_id));
	cursor_moves_store(&seek->moves, partition_id, &cursor, is_new);
	partition_seek_unlock(partition_id);
	seek->moved_forward |= cursor.committed > from;
}

/*
 * Move a cursor by what the page's snapshot has seen; tid is invalid if it saw none. Returns false if the cursor has
 * changed since, or another transaction is changing it.
 */
bool
move_cursor_as_seen(Seek *seek, const PartitionRow *partition, const PageEnds *ends, ItemPointerData tid,
					Snapshot snapshot, TupleTableSlot *slot)
{
	const int64 partition_id = partition->partition_id;
	CursorMoves *moves = &seek->moves;
	const bool is_new = !ItemPointerIsValid(&tid);
	Cursor cursor;
	int64 target;
	int64 from;

	Assert(ends->settled);
	if (is_new ? !era_create_missing(&moves->cursors, {partition_id, moves->group.group_id})
			   : !era_lock_found(&moves->cursors, tid, snapshot, slot))
		return false;
	if (!is_new)
		cursor_read(&moves->cursors, &cursor);
	from = is_new ? group_start_in(&moves->positions, partition_id, &moves->group, ends, snapshot, false)
				  : cursor.committed;
	target = Max(Min(wanted_offset(seek, partition_id, ends, snapshot), ends->last), ends->first - 1);

	/* to retention, a move forward is like an ack */
	const bool moves_back = target < from;

	if (moves_back)
	{
		LogStart start;

		lock_against_retention(seek, partition);
		log_start_read(partition_id, &start);
		target = Max(target, start.offset - 1);
	}
	move_and_replay(&cursor, target, ends);
	cursor_moves_store(moves, partition_id, &cursor, is_new);
	if (moves_back)
		partition_seek_unlock(partition_id);
	seek->moved_forward |= target > from;
	return true;
}

/* Returns the number of partitions. */
int64
move_all_cursors(Seek *seek, Snapshot snapshot)
{
	CursorMoves *moves = &seek->moves;
	TupleTableSlot *slot = table_slot_create(moves->cursors.state, nullptr);
	int64 count = 0;
	EndsWalk walk;

	ends_walk_open(&walk, &moves->positions, moves->queue.log_id, snapshot, EndsDetail::settled);
	while (ends_walk_next(&walk))
	{
		ItemPointerData tids[ends_walk_page_size] = {};

		page_cursors_read(&moves->cursors, walk.page, moves->group.group_id, snapshot,
						  [&](Size i, TupleTableSlot *found) { tids[i] = found->tts_tid; });
		for (Size i = 0; i < walk.page.size(); i++, count++)
		{
			CHECK_FOR_INTERRUPTS();

			const bool moved = walk.page[i].settled &&
							   move_cursor_as_seen(seek, &walk.rows[i], &walk.page[i], tids[i], snapshot, slot);

			/* hold no pin while waiting for another transaction */
			ExecClearTuple(slot);
			if (!moved)
				move_cursor(seek, &walk.rows[i]);
		}
	}
	ends_walk_close(&walk);
	ExecDropSingleTupleTableSlot(slot);
	return count;
}

/* A time in the past usually means a replay, which must not give up an older backlog or a blocked message. */
void
refuse_skipping(const Seek *seek)
{
	if (seek->to == SeekTo::time && seek->moved_forward && seek->at < GetCurrentTransactionStartTimestamp())
		raise_wrong_state(
			errmsg("consumer group \"%s\" of queue \"%s\" has not completed all messages before %s",
				   seek->moves.group.name, seek->moves.queue.name, timestamptz_to_str(seek->at)),
			errdetail("The seek would skip them."),
			errhint("Seek to an earlier time, or in single partitions. To skip them, pass allow_gap => true."));
}

/* Read the arguments queue, consumer_group, partition and allow_gap, and move the cursors. */
Datum
run(FunctionCallInfo fcinfo, int partition_argno, Seek *seek)
{
	const bool pinned = has_filter(fcinfo, partition_argno, "partition");
	const QueueRow *queue = &seek->moves.queue;
	Snapshot snapshot;
	int64 partition_id = 0;
	int64 count = 1;

	cursor_moves_open(&seek->moves, fcinfo, hint_for_seek);
	/* a time and the end mean the same in all partitions, but an offset was meant for one */
	if (!pinned && seek->offset != 0)
		raise_invalid(errmsg("msg_offset %lld needs a partition", (long long) seek->offset),
					  errdetail("Each partition has its own offsets."),
					  errhint("Pass the partition, or move all of them with queen.seek_to_time()."));
	/* a copy that appeared after the replay had found its end would be delivered, too */
	lock_wait(replay_lock_tag(queue->queue_id), RowExclusiveLock);
	snapshot = register_latest_snapshot();
	if (pinned)
	{
		PartitionWalk walk;

		partition_walk_open_one(&walk, queue->log_id, name_argument(fcinfo, partition_argno, "partition"), queue->name,
								snapshot);

		const PartitionRow *partition = partition_walk_next(&walk);

		partition_id = partition->partition_id;
		move_cursor(seek, partition);
		partition_walk_close(&walk);
	}
	else
		count = move_all_cursors(seek, snapshot);
	UnregisterSnapshot(snapshot);
	cursor_moves_close(&seek->moves);
	/* after the moves, since retention may have deleted more until then */
	if (seek->to != SeekTo::end && !(has_argument(fcinfo, partition_argno + 1) && PG_GETARG_BOOL(partition_argno + 1)))
	{
		refuse_gap(queue, partition_id, seek->to == SeekTo::time ? seek->at : DT_NOBEGIN, seek->offset);
		refuse_skipping(seek);
	}
	if (seek->moved_forward)
		audit_queue(psprintf("moved consumer group %s past messages of", json_string(seek->moves.group.name)),
					name_from_cstring(queue->name));
	return Int64GetDatum(count);
}

} // namespace

/* queen.seek(queue, consumer_group, msg_offset bigint, partition, allow_gap) returns bigint */
SQL_FUNCTION(queen_seek)
{
	Seek seek = {};

	guard_write("queen.seek()");
	require_argument(fcinfo, 2, "msg_offset");
	seek.to = SeekTo::offset;
	seek.offset = PG_GETARG_INT64(2);
	if (seek.offset < 0)
		raise_invalid(errmsg("msg_offset %lld is out of range", (long long) seek.offset),
					  errhint("Offsets begin at 0."));
	return run(fcinfo, 3, &seek);
}

/* queen.seek_to_time(queue, consumer_group, at timestamptz, partition, allow_gap) returns bigint */
SQL_FUNCTION(queen_seek_to_time)
{
	Seek seek = {};

	guard_write("queen.seek_to_time()");
	require_argument(fcinfo, 2, "at");
	seek.to = SeekTo::time;
	seek.at = PG_GETARG_TIMESTAMPTZ(2);
	return run(fcinfo, 3, &seek);
}

/* queen.seek_to_end(queue, consumer_group, partition) returns bigint */
SQL_FUNCTION(queen_seek_to_end)
{
	Seek seek = {};

	guard_write("queen.seek_to_end()");
	seek.to = SeekTo::end;
	return run(fcinfo, 2, &seek);
}

} // namespace queen
