/*
 * retired_groups.cpp: expiry of groups, and deletion of their cursors. See retired_groups.h and README.md.
 *
 * Raises. Locks: the entry in log_retired_groups and the cursors' rows, without waiting, to the end of the transaction.
 * Runs in backends and workers.
 */
#include "upkeep/retired_groups.h"

#include "hotlist/xact_notes.h"
#include "log/catalog/group_activity.h"
#include "log/catalog/partition_walk.h"
#include "log/segments/cursors.h"
#include "queue/queues.h"
#include "server/memory/containers.h"
#include "server/processes/agenda.h"

namespace queen
{

namespace
{

/* Columns of queen.log_retired_groups, from 0. */
enum RetiredColumn : int
{
	col_group_id,
	col_group_log_id,
	col_retired_at,
	col_next_partition,
	retired_cols,
};

constexpr int step_partitions = 1000;
constexpr int step_groups = 1000;

/*
 * Delete the group's cursor in a partition. Returns false if another transaction holds it, or if only its identity row
 * is left: the deletion of a dropped log is then partway through the partition.
 */
bool
delete_cursor(EraHandle *cursors, int64 partition_id, int64 group_id)
{
	bool was_stale = false;

	for (;;)
	{
		Snapshot snapshot = register_latest_snapshot();
		EraSeek found = era_seek(cursors, {partition_id, group_id}, snapshot);
		EraLock lock = EraLock::changed;

		CHECK_FOR_INTERRUPTS();
		if (found == EraSeek::found)
		{
			lock = era_lock(cursors, false);
			if (lock == EraLock::ok)
				era_delete(cursors);
		}
		era_release_snapshot(cursors);
		UnregisterSnapshot(snapshot);
		/* stale twice: the newer snapshot would have seen the state row of a new cursor */
		if (found == EraSeek::running || lock == EraLock::locked || (found == EraSeek::stale && was_stale))
			return false;
		was_stale = found == EraSeek::stale;
		if (found == EraSeek::absent || lock == EraLock::ok)
			return true;
		/* the row was changed or created after the snapshot: retry */
	}
}

enum class Progress
{
	none, /* it has to wait */
	some,
	finished,
};

/* Delete the group's cursors in some partitions, starting at *next, which is advanced. */
Progress
delete_cursors(int64 log_id, int64 group_id, int64 *next)
{
	Snapshot snapshot = register_latest_snapshot();
	EraHandle cursors;
	PartitionWalk walk;
	const PartitionRow *partition;
	int count = 0;
	bool deleted = true;

	era_open(&cursors, &cursor_table);
	partition_walk_open(&walk, log_id, *next, snapshot);
	while ((partition = partition_walk_next(&walk)) != nullptr && count < step_partitions && deleted)
	{
		Assert(partition->partition_id >= *next);
		deleted = delete_cursor(&cursors, partition->partition_id, group_id);
		if (deleted)
		{
			*next = partition->partition_id + 1;
			count++;
		}
	}
	partition_walk_close(&walk);
	era_close(&cursors);
	UnregisterSnapshot(snapshot);
	if (partition == nullptr && deleted)
		return Progress::finished;
	return count > 0 ? Progress::some : Progress::none;
}

/* Continue with the entry in the scan's slot. Returns false if it has to wait. */
bool
clean_retired_group(Relation table, IndexScan *scan)
{
	ItemPointerData tid = scan->slot->tts_tid;
	Datum values[retired_cols];
	bool nulls[retired_cols];
	int64 next;
	Progress progress;

	copy_columns(scan->slot, retired_cols, values, nulls);
	/* a statement that has found the group may still create a cursor, so wait until all of them have ended */
	if (nulls[col_next_partition] && !row_is_known_to_all(table, scan->slot))
		return false;
	if (lock_row(table, &tid, scan->snapshot, false) != TM_Ok)
		return false;
	next = nulls[col_next_partition] ? 0 : DatumGetInt64(values[col_next_partition]);
	progress = delete_cursors(DatumGetInt64(values[col_group_log_id]), DatumGetInt64(values[col_group_id]), &next);
	if (progress == Progress::finished)
		delete_row(table, &tid);
	else if (progress == Progress::some)
	{
		values[col_next_partition] = Int64GetDatum(next);
		nulls[col_next_partition] = false;
		update_row(table, tid, retired_cols, values, nulls);
	}
	return progress != Progress::none;
}

} // namespace

bool
retired_group_file(int64 log_id, int64 group_id)
{
	Relation table = open_table(Table::log_retired_groups, RowExclusiveLock);
	const Datum values[retired_cols] = {Int64GetDatum(group_id), Int64GetDatum(log_id),
										TimestampTzGetDatum(GetCurrentTimestamp())};
	const bool nulls[retired_cols] = {false, false, false, true};
	const bool inserted = insert_row_unless_exists(table, retired_cols, values, nulls);

	table_close(table, NoLock);
	return inserted;
}

void
group_retire(const GroupRow *group)
{
	QueueRow queue;

	xact_notes_set_changed();
	xact_notes_forget_group(own_install_id(), group->queue_id, group->group_id);
	/* read log_id now: a purge that we waited for has changed it, and a later one waits for us */
	if (queue_find_by_id(group->queue_id, &queue))
		(void) retired_group_file(queue.log_id, group->group_id);
}

bool
groups_expire_step()
{
	const TimestampTz now = GetCurrentTimestamp();
	LocalArray<GroupRow> expired = {};
	const auto note = [&](const GroupRow *group) {
		group_save_activity(group, now);
		if (group->expires > 0)
			agenda_foresee(Chore::clean_up, group->active_at + touch_interval + group->expires);
		if (expired.count < step_groups && group_has_expired(group, now))
			expired.append(*group);
	};
	bool done = false;

	/* in our memory context, whichever the callback runs in */
	expired.reserve(step_groups);
	groups_each(nullptr, note);
	for (GroupRow &group : expired)
		if (group_delete_expired(&group, now))
		{
			group_retire(&group);
			done = true;
		}
	return done;
}

bool
retired_groups_step()
{
	IndexScan scan;
	bool done = false;

	index_scan_open(&scan, Table::log_retired_groups, {col_group_id + 1}, RowExclusiveLock);
	index_scan_start(&scan);
	while (!done && index_scan_next(&scan))
	{
		agenda_foresee(Chore::clean_up);
		done = clean_retired_group(scan.table, &scan);
	}
	index_scan_close(&scan);
	return done;
}

} // namespace queen
