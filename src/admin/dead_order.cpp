/*
 * dead_order.cpp: where retried dead letters stand in their groups' order. See dead_order.h.
 *
 * Raises. Locks only tables. Runs in backends.
 */
#include "admin/dead_order.h"

namespace queen
{

namespace
{

/* Null if there is no such group. */
RetryingGroup *
retrying_group(DeadOrder *order, const char *name)
{
	GroupRow row;

	for (RetryingGroup &group : order->groups)
		if (strcmp(group.row.name, name) == 0)
			return &group;
	return group_find(order->log.queue.queue_id, name_from_cstring(name), &row) ? order->groups.append({row}) : nullptr;
}

/* By the snapshot that saw the letter: a replay deletes that in the transaction that passes its message. */
int64
completed_offset(DeadOrder *order, const GroupRow *group, int64 partition_id, const PartitionEnds *ends)
{
	CursorMoves *log = &order->log;
	Snapshot snapshot = order->scan->snapshot;
	const int64 committed = era_seek(&log->cursors, {partition_id, group->group_id}, snapshot) == EraSeek::found
								? cursor_committed(log->cursors.scan.slot)
								: group_start_in(&log->positions, partition_id, group, ends, snapshot, false);

	era_release_snapshot(&log->cursors);
	return committed;
}

bool
has_letter(IndexScan *letters, const core::Uuid &id, const char *group)
{
	index_scan_start(letters, {&id});
	while (index_scan_next(letters))
		if (dead_is_of_group(letters->slot, group))
			return true;
	return false;
}

/* Does an event follow the offset that has not died in the group, too? */
bool
has_newer_event(DeadOrder *order, const char *group, int64 partition_id, int64 after)
{
	bool found = false;
	IndexScan letters;
	LogReader reader;

	index_scan_open(&letters, Table::dead_letters, {dead_col_message_id + 1}, AccessShareLock, order->scan->snapshot,
					false);
	log_reader_open(&reader, &order->log.segments, partition_id, after + 1);
	while (!found && log_reader_next(&reader) == ReadResult::segment)
	{
		SegmentFrames frames;
		core::Frame frame;
		int64 offset;

		CHECK_FOR_INTERRUPTS();
		if (!segment_is_for(&reader, group))
			continue;
		segment_frames_open(&frames, &reader, after + 1, "", "");

		MemoryContext caller = MemoryContextSwitchTo(frames.context);

		while (!found && segment_frames_next(&frames, &frame, &offset))
			found = place_of_original(&frame, offset).offset < 0 && !has_letter(&letters, frame.message_id, group);
		MemoryContextSwitchTo(caller);
		segment_frames_close(&frames);
	}
	log_reader_close(&reader);
	index_scan_close(&letters);
	return found;
}

void
check_order(DeadOrder *order, RetryingGroup *group, const char *partition, int64 partition_id,
			const PartitionEnds *ends, LogPlace place)
{
	PlacedMessage message = {};
	bool is_retained;

	/* the letter may be of a copy */
	while ((is_retained = log_read_place(&order->log.segments, partition_id, place, nullptr, &message)) &&
		   message.original.offset >= 0)
		place = message.original;
	if (group->examined_partition == partition_id && group->examined_from <= place.offset)
		return;
	group->examined_partition = partition_id;
	group->examined_from = place.offset;
	if (ends->first <= place.offset + 1 && !has_newer_event(order, group->row.name, partition_id, place.offset))
		return;
	order->is_broken = true;
	if (!is_retained)
		return;
	group->has_others |= group->partition != nullptr && strcmp(group->partition, partition) != 0;
	group->since = group->partition != nullptr ? Min(group->since, message.pushed_at) : message.pushed_at;
	group->partition = partition;
	group->offset = place.offset;
}

} // namespace

void
dead_order_open(DeadOrder *order, const QueueRow *queue, const DeadScan *scan, bool may_break)
{
	*order = {.log = {*queue}, .scan = scan, .may_break = may_break};
	order->groups.reserve(8);
	segment_table_open(&order->log.segments);
	era_open_to_read(&order->log.cursors, &cursor_table);
	log_positions_open(&order->log.positions, &order->log.segments, &order->log.cursors);
	partition_table_open(&order->partitions, AccessShareLock);
}

bool
dead_order_needs_copy(DeadOrder *order, const char *group_name, const char *partition, LogPlace place)
{
	RetryingGroup *group = retrying_group(order, group_name);
	PlacedMessage message;
	PartitionEnds ends;
	PartitionRow row;

	if (group == nullptr ||
		!partition_find(&order->partitions, order->log.queue.log_id, name_from_cstring(partition), &row))
		return true;
	log_ends(&order->log.positions, row.partition_id, order->scan->snapshot, &ends);
	if (place.offset > completed_offset(order, &group->row, row.partition_id, &ends) &&
		log_read_place(&order->log.segments, row.partition_id, place, nullptr, &message))
		return false;
	if (!order->may_break)
		check_order(order, group, partition, row.partition_id, &ends, place);
	return true;
}

void
dead_order_close(DeadOrder *order)
{
	const char *queue = quote_literal_cstr(order->log.queue.name);
	StringInfoData calls;

	partition_table_close(&order->partitions);
	cursor_moves_close(&order->log);
	if (!order->is_broken)
		return;
	initStringInfo(&calls);
	for (const RetryingGroup &group : order->groups)
		if (group.has_others)
			appendStringInfo(&calls, " SELECT queen.seek_to_time(%s, %s, '%s');", queue,
							 quote_literal_cstr(group.row.name), timestamptz_to_str(group.since));
		else if (group.partition != nullptr)
			appendStringInfo(&calls, " SELECT queen.seek(%s, %s, %lld, partition => %s);", queue,
							 quote_literal_cstr(group.row.name), (long long) group.offset,
							 quote_literal_cstr(group.partition));
	raise_wrong_state(errmsg("retried events of queue \"%s\" would arrive after newer ones", order->log.queue.name),
					  errdetail("A consumer that keeps the latest state would overwrite it with an older one."),
					  calls.len > 0
						  ? errhint("To deliver them in order, followed again by the newer ones, replay:%s"
									" If their order does not matter, pass out_of_order => true.",
									calls.data)
						  : errhint("A replay cannot restore the order, since the log no longer has these events."
									" If it does not matter, pass out_of_order => true."));
}

} // namespace queen
