/*
 * skip.cpp: queen.skip.
 *
 * Raises. Waits for and locks the group's cursor in the partition. Works at every isolation level.
 */
#include "log/pop/cursor_moves.h"
#include "log/catalog/partitions.h"
#include "log/pop/bury.h"
#include "log/segments/replay.h"
#include "queue/event_counts.h"
#include "server/calls/call_site.h"
#include "server/calls/errors.h"
#include "server/calls/json.h"
#include "server/rights/guards.h"
#include "server/transactions/audit.h"

namespace queen
{

namespace
{

constexpr int64 no_offset = -1;

PartitionRow
get_partition(const QueueRow *queue, Name name)
{
	PartitionTable partitions;
	PartitionRow partition;

	partition_table_open(&partitions, AccessShareLock);
	if (!partition_find(&partitions, queue->log_id, name, &partition))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("queue \"%s\" has no partition \"%s\"", queue->name, name_to_cstring(name)),
						errhint("queen.lag() shows the partitions of a group.")));
	partition_table_close(&partitions);
	return partition;
}

/* Where the group is in a partition in which it has no cursor. */
Cursor
start_of_group(CursorMoves *moves, int64 partition_id)
{
	Snapshot snapshot = register_latest_snapshot();
	PartitionEnds ends;
	Cursor start;

	log_ends(&moves->positions, partition_id, snapshot, &ends);
	start.committed = group_start_in(&moves->positions, partition_id, &moves->group, &ends, snapshot, true);
	replay_begin(&start, ends.last);
	UnregisterSnapshot(snapshot);
	return start;
}

/* The group's position, without waiting for a transaction that is changing it. */
Cursor
position_of_group(CursorMoves *moves, int64 partition_id)
{
	Snapshot snapshot = register_latest_snapshot();
	const bool found = era_seek(&moves->cursors, {partition_id, moves->group.group_id}, snapshot) == EraSeek::found;
	Cursor cursor;

	if (found)
		cursor_read(&moves->cursors, &cursor);
	era_release_snapshot(&moves->cursors);
	UnregisterSnapshot(snapshot);
	return found ? Cursor{.committed = cursor.committed, .replay = cursor.replay} : start_of_group(moves, partition_id);
}

/* Open the reader on the group's next message, and return that message's offset, or no_offset. */
int64
open_at_head(CursorMoves *moves, LogReader *reader, int64 partition_id, Cursor *cursor)
{
	log_reader_open(reader, &moves->segments, partition_id, cursor->committed + 1);
	while (log_reader_next(reader) == ReadResult::segment)
	{
		const int64 offset = segment_head_for(reader, moves->group.name, cursor);

		CHECK_FOR_INTERRUPTS();
		if (offset <= reader->end)
			return offset;
	}
	return no_offset;
}

int64
head_of_group(CursorMoves *moves, int64 partition_id)
{
	LogReader reader;
	Cursor cursor = position_of_group(moves, partition_id);
	const int64 head = open_at_head(moves, &reader, partition_id, &cursor);

	log_reader_close(&reader);
	return head;
}

/* Make the message at the offset a dead letter, if it is still the group's next one once the cursor is locked. */
bool
bury_head(CursorMoves *moves, const PartitionRow *partition, int64 offset)
{
	const int64 partition_id = partition->partition_id;
	Cursor cursor;
	const bool is_new = cursor_moves_lock(moves, partition_id, &cursor);
	LogReader reader;
	bool is_head;

	if (is_new)
		cursor = start_of_group(moves, partition_id);
	is_head = open_at_head(moves, &reader, partition_id, &cursor) == offset;
	if (is_head)
	{
		LogBurial letter = {&moves->queue, partition_id, partition->name, moves->group.name, offset};

		letter.error = cursor.attempt_offset == offset && cursor.last_error != nullptr
						   ? cursor.last_error
						   : cstring_to_text("skipped by queen.skip()");
		(void) cursor_add_failures(own_install_id(), partition_id, moves->group.group_id, offset, moves->is_own,
								   &cursor);
		letter.attempts = cursor_deliveries(&cursor, offset);
		replay_end_letters(&moves->segments, partition_id, moves->group.name, &cursor, offset);
		log_bury(&letter, &reader);
		cursor_advance(&cursor, offset);
		cursor.leased = false;
		audit_queue(psprintf("skipped messages for consumer group %s of", json_string(moves->group.name)),
					name_from_cstring(moves->queue.name), 1);
		event_note_group(own_install_id(), moves->queue.queue_id, moves->group.group_id, Event::dead, 1);
	}
	log_reader_close(&reader);
	/* a cursor that was begun must get its state */
	if (is_head || is_new)
		cursor_moves_store(moves, partition_id, &cursor, is_new);
	return is_head;
}

} // namespace

/* queen.skip(queue, consumer_group, partition, msg_offset bigint) returns bigint */
SQL_FUNCTION(queen_skip)
{
	CursorMoves moves;
	PartitionRow partition;
	bool has_offset;
	int64 head;

	guard_write("queen.skip()");
	cursor_moves_open(&moves, fcinfo, "Only the messages of a log queue wait for each other.");
	has_offset = has_filter(fcinfo, 3, "msg_offset");
	if (has_offset && PG_GETARG_INT64(3) < 0)
		raise_invalid(errmsg("msg_offset %lld is out of range", (long long) PG_GETARG_INT64(3)),
					  errhint("Offsets begin at 0."));
	partition = get_partition(&moves.queue, name_argument(fcinfo, 2, "partition"));
	/* choose the message before any wait: if its consumer completes it meanwhile, the next one is not to blame */
	head = head_of_group(&moves, partition.partition_id);
	fcinfo->isnull =
		head == no_offset || (has_offset && head != PG_GETARG_INT64(3)) || !bury_head(&moves, &partition, head);
	cursor_moves_close(&moves);
	return Int64GetDatum(head);
}

} // namespace queen
