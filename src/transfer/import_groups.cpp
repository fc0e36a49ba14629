/*
 * import_groups.cpp: importing consumer groups and their positions. See import.h.
 *
 * Raises. Locks, to the end of the transaction: the names of new groups, and the rows of changed ones. Runs in backends.
 */

#include "log/segments/positions.h"
#include "log/segments/replay.h"
#include "transfer/import.h"

namespace queen
{

namespace
{

ExistingGroup *
remember_group(ImportState *state, const GroupRow *group)
{
	GroupRow row = *group;

	row.name = MemoryContextStrdup(state->context, group->name);
	row.library_defaults = nullptr;
	return state->groups.append({row});
}

/* A consumer may have subscribed since the import began. */
ExistingGroup *
find_existing(ImportState *state, const GroupRow *group)
{
	for (ExistingGroup &existing : state->groups)
		if (existing.row.group_id == group->group_id)
			return &existing;
	return remember_group(state, group);
}

bool
start_matters(const ExistingGroup &group)
{
	return group.is_exported ? group.exported_start != group.row.start_at : group.row.has_start && !group.skips;
}

/* Returns false if the group has a cursor in the current partition. */
bool
create_cursor(Import *in, int64 group_id, const Cursor *cursor)
{
	MemoryContext caller = MemoryContextSwitchTo(in->context);
	Snapshot snapshot = register_latest_snapshot();
	const bool is_new = era_seek(&in->cursors, {in->state->partition.id, group_id}, snapshot) == EraSeek::absent &&
						era_create(&in->cursors);

	era_release_snapshot(&in->cursors);
	UnregisterSnapshot(snapshot);
	if (is_new)
	{
		cursor_store(&in->cursors, cursor);
		era_insert_state(&in->cursors);
	}
	MemoryContextSwitchTo(caller);
	return is_new;
}

} // namespace

void
import_groups_begin(Import *in)
{
	int count;
	const GroupRow *groups = group_list(in->queue.queue_id, nullptr, &count);

	in->state->groups.reserve(count + 1, in->state->context);
	for (const GroupRow &group : std::span(groups, (Size) count))
		(void) remember_group(in->state, &group);
}

void
import_group(Import *in, const Line *line)
{
	const QueueRow *queue = &in->queue;
	const Name name = line->name(group_line_name);
	const TimestampTz start_at = Min(line->int8(group_line_start_at, DT_NOBEGIN), in->state->began);
	GroupRow group;
	const bool is_new =
		group_subscribe(&queue->tenant, queue->queue_id, name, line->has(group_line_start_at) ? &start_at : nullptr,
						line->int8(group_line_expires), &group);

	if (!is_new)
	{
		ExistingGroup *existing = find_existing(in->state, &group);

		existing->is_exported = true;
		existing->exported_start = start_at;
		if (group.expires != line->int8(group_line_expires))
			ereport(WARNING, (errmsg("consumer group \"%s\" keeps its own expiry", group.name)));
	}
	if (!is_new && in->state->adds)
	{
		if (line->is_true(group_line_paused) && !group.paused)
			ereport(WARNING,
					(errmsg("consumer group \"%s\" is not paused, although the exported one was", group.name)));
		return;
	}
	if (line->has(group_line_library_defaults))
		(void) group_set_defaults(&group,
								  library_defaults_parse(queue->kind, line->jsonb(group_line_library_defaults)));
	if (line->is_true(group_line_paused))
		(void) group_set_paused(queue->name, queue->queue_id, name, true);
}

void
import_position(Import *in, const Line *line)
{
	const ImportedPartition *partition = import_partition_of(in, line, position_line_partition);
	Cursor cursor;
	GroupRow group;

	/* an export has no times of completions, so completed_retention counts from the import */
	cursor_move(&cursor, line->int8(position_line_committed));
	cursor.has_last_lease = line->is_true(position_line_has_completed);
	cursor.attempt_offset = line->int8(position_line_attempt_offset, -1);
	cursor.attempts = (int32) line->int8(position_line_attempts);
	cursor.delivered_to = line->int8(position_line_delivered_to, cursor.committed);
	cursor.tag.unreported = DatumGetInt32(line->values[position_line_crashes]);
	cursor.blocked = line->has(position_line_retry_at);
	cursor.blocked_until = line->int8(position_line_retry_at);
	if (line->has(position_line_last_error))
		cursor.last_error = DatumGetTextPP(line->values[position_line_last_error]);
	/* without these fields, no copy is left out, but dead letters ahead of the cursor still end */
	cursor.replay = {line->int8(position_line_replay_from, partition->next_offset),
					 line->int8(position_line_replay_to, replay_end_unknown)};
	if (line->int8(position_line_replay_to, -1) >= partition->next_offset ||
		Max(cursor.committed, Max(cursor.attempt_offset, cursor.delivered_to)) >= partition->next_offset)
		raise_bad_line("the position is after the end of its partition");
	if (!group_find(in->queue.queue_id, line->name(position_line_group), &group))
		raise_unknown_group(in->queue.name, line->name(position_line_group));
	if (!partition->is_new)
		in->state->positions_left_out++;
	else if (!create_cursor(in, group.group_id, &cursor))
		raise_bad_line(psprintf("group \"%s\" has two positions in this partition", group.name));
}

/* Changing the group's start would affect the queue's other partitions, and a running pop would still use the old one. */
void
import_group_starts(Import *in)
{
	const int64 partition_id = in->state->partition.id;
	SegmentTable segments;
	LogPositions positions;
	PartitionEnds ends;

	if (std::ranges::none_of(in->state->groups, start_matters))
		return;
	CommandCounterIncrement();
	segment_table_open(&segments);
	log_positions_open(&positions, &segments, nullptr);

	Snapshot snapshot = register_latest_snapshot();
	const auto before = [&](TimestampTz at) { return log_before_time(&positions, partition_id, &ends, at, snapshot); };

	log_ends(&positions, partition_id, snapshot, &ends);
	for (ExistingGroup &group : in->state->groups)
	{
		Cursor cursor;

		if (!start_matters(group))
			continue;
		cursor_move(&cursor, before(group.is_exported ? group.exported_start : DT_NOBEGIN));
		replay_begin(&cursor);
		if (cursor.committed == before(group.row.start_at))
			continue;
		if (group.is_exported)
			(void) create_cursor(in, group.row.group_id, &cursor);
		else
			group.skips = true;
	}
	UnregisterSnapshot(snapshot);
	log_positions_close(&positions);
	segment_table_close(&segments);
}

} // namespace queen
