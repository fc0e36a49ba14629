/*
 * pace.cpp: see pace.h.
 *
 * Raises. Locks: the cursors that it moves. Runs in the keeper and in backends.
 */
#include "capture/pace.h"

#include "log/catalog/partitions.h"
#include "log/pop/cursor_moves.h"
#include "server/clock.h"

namespace queen
{

namespace
{

struct LogView
{
	SegmentTable segments;
	EraHandle cursors;
	LogPositions positions;
	PartitionTable partitions;
	Snapshot snapshot;
};

template <typename Read>
void
with_log_view(Read read)
{
	LogView view;

	segment_table_open(&view.segments);
	era_open_to_read(&view.cursors, &cursor_table);
	log_positions_open(&view.positions, &view.segments, &view.cursors);
	partition_table_open(&view.partitions, AccessShareLock);
	view.snapshot = register_latest_snapshot();
	read(&view);
	UnregisterSnapshot(view.snapshot);
	partition_table_close(&view.partitions);
	log_positions_close(&view.positions);
	era_close(&view.cursors);
	segment_table_close(&view.segments);
}

bool
is_at_work(const Cursor &cursor)
{
	return cursor.leased && cursor.lease_until > GetCurrentTimestamp();
}

/* Call visit(view, partition_id, ends, cursor, target) where the group has not reached the place. */
template <typename Visit>
void
each_partition_behind(const QueueRow *queue, const GroupRow &group, const LogPlace &place, Visit visit)
{
	with_log_view([&](LogView *view) {
		for (int i = 0; i + 1 < place.count; i += 2)
		{
			const int64 id = place.items[i];
			PartitionRow partition;
			PartitionEnds ends;
			Cursor cursor;

			CHECK_FOR_INTERRUPTS();
			if (!partition_find_by_id(&view->partitions, id, &partition) || partition.log_id != queue->log_id)
				continue;
			log_ends(&view->positions, id, view->snapshot, &ends);
			if (era_seek(&view->cursors, {id, group.group_id}, view->snapshot) == EraSeek::found)
				cursor_read(&view->cursors, &cursor);
			else
				cursor.committed = group_start_in(&view->positions, id, &group, &ends, view->snapshot, false);
			era_release_snapshot(&view->cursors);
			/* retention may have deleted what lay before */
			cursor.committed = Max(cursor.committed, ends.first - 1);
			if (const int64 target = Min(place.items[i + 1], ends.last); cursor.committed < target)
				visit(view, id, ends, cursor, target);
		}
	});
}

} // namespace

LogPlace
place_at_end(const QueueRow *queue)
{
	LogPlace place = {};
	const int32 count = partitions_captured_into(queue);

	with_log_view([&](LogView *view) {
		for (int32 number = 0; number < count; number++)
		{
			PartitionRow partition;
			PartitionEnds ends;

			if (!partition_find(&view->partitions, queue->log_id, name_from_cstring(psprintf("%d", number)),
								&partition))
				continue;
			log_ends(&view->positions, partition.partition_id, view->snapshot, &ends);
			place.append(partition.partition_id);
			place.append(ends.last);
		}
	});
	return place;
}

Backlog
place_backlog(const QueueRow *queue, std::span<const GroupRow> groups, const LogPlace &place)
{
	Backlog backlog = {};
	int64 most = 0;

	for (const GroupRow &group : groups)
	{
		int64 events = 0;

		each_partition_behind(queue, group, place,
							  [&](LogView *, int64, const PartitionEnds &, const Cursor &cursor, int64 target) {
								  events += target - cursor.committed;
							  });
		backlog = {backlog.events + events, events > most ? group.name : backlog.group};
		most = Max(most, events);
	}
	return backlog;
}

void
place_skip_to(const QueueRow *queue, const GroupRow &group, const LogPlace &place)
{
	LogPlace targets = {};
	CursorMoves moves = {*queue, group};

	each_partition_behind(queue, group, place,
						  [&](LogView *view, int64 id, const PartitionEnds &ends, const Cursor &cursor, int64 target) {
							  target = log_settled(&view->positions, id, &ends, target, view->snapshot);
							  if (is_at_work(cursor) || target <= cursor.committed)
								  return;
							  targets.append(id);
							  targets.append(target);
						  });
	if (targets.count == 0)
		return;
	cursor_moves_open(&moves);
	for (int i = 0; i < targets.count; i += 2)
	{
		Cursor cursor;
		const bool is_new = cursor_moves_lock(&moves, targets.items[i], &cursor);

		if (is_at_work(cursor) || cursor.committed >= targets.items[i + 1])
			continue;
		cursor_move(&cursor, targets.items[i + 1]);
		cursor_moves_store(&moves, targets.items[i], &cursor, is_new);
	}
	cursor_moves_close(&moves);
}

void
capture_await_groups(const Capture &capture, int64 deadline)
{
	QueueRow queue;
	int count;

	if (!queue_find(&capture.tenant, name_from_cstring(capture.queue), &queue))
		return;

	const LogPlace place = place_at_end(&queue);
	const GroupRow *groups = group_list(queue.queue_id, nullptr, &count);

	while (place_backlog(&queue, {groups, (Size) count}, place).events > 0 && monotonic_now() < deadline)
	{
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, 10, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}

} // namespace queen
