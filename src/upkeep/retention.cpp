/*
 * retention.cpp: deleting the segments at a partition's beginning. See retention.h; README.md says why it is safe.
 *
 * Raises. Locks: the partition's seek lock if groups are asked, then its append lock, both to the end of the
 * transaction. Runs in backends and workers.
 */
#include "upkeep/retention.h"

#include <algorithm>

#include "hotlist/xact_notes.h"
#include "log/catalog/group_activity.h"
#include "log/segments/cursors.h"
#include "log/segments/partition_lock.h"
#include "log/segments/segment_rows.h"
#include "log/segments/segment_times.h"
#include "log/segments/starts.h"
#include "log/segments/tail_cache.h"
#include "server/settings.h"
#include "upkeep/dropped.h"

namespace queen
{

namespace
{

/* Steps are short, because pushes to the partition wait for them. */
constexpr int max_rows = 1000;
constexpr int64 max_time = 4 * 1000; /* microseconds under the lock */

/* How far the groups allow completed messages to be deleted. */
struct GroupLimit
{
	int64 completed;	  /* every cursor has completed this offset */
	TimestampTz start_at; /* the earliest start of a group without a cursor; DT_NOBEGIN: it needs everything */
	int64 *asked;		  /* ids of the groups that are accounted for, sorted */
	int count;
};

/* Lower the limit for each of these groups that is neither idle nor accounted for. */
void
ask_these(GroupLimit *limit, EraHandle *cursors, int64 partition_id, const GroupRow *groups, int count,
		  TimestampTz idle)
{
	const int before = limit->count;

	Assert(std::is_sorted(limit->asked, limit->asked + before));
	limit->asked = (int64 *) repalloc_huge(limit->asked, sizeof(int64) * (Size) (before + count + 1));
	for (int i = 0; i < count; i++)
	{
		int64 committed;

		if (group_is_idle(&groups[i], idle) ||
			std::binary_search(limit->asked, limit->asked + before, groups[i].group_id))
			continue;
		if (cursor_least(cursors, partition_id, groups[i].group_id, &committed))
			limit->completed = Min(limit->completed, committed);
		else
			limit->start_at = Min(limit->start_at, groups[i].has_start ? groups[i].start_at : DT_NOBEGIN);
		limit->asked[limit->count++] = groups[i].group_id;
	}
	if (limit->count > before)
		std::sort(limit->asked, limit->asked + limit->count);
}

/*
 * Account for all groups, including uncommitted ones. The latest snapshot sees every committed group; a dirty scan may
 * miss a row that is being updated, but not one that is being inserted. Under the seek lock, cursors only advance, so
 * the limit stays valid to the end of the transaction.
 */
void
ask_groups(GroupLimit *limit, const QueueRow *queue, int64 partition_id, TimestampTz idle)
{
	Snapshot snapshot = register_latest_snapshot();
	SnapshotData dirty;
	EraHandle cursors;
	GroupRow *groups;
	int count;

	InitDirtySnapshot(dirty);
	era_open(&cursors, &cursor_table);
	groups = group_list(queue->queue_id, snapshot, &count);
	if (count == 0)
		/* nobody has consumed anything */
		limit->completed = -1;
	ask_these(limit, &cursors, partition_id, groups, count, idle);
	groups = group_list(queue->queue_id, &dirty, &count);
	ask_these(limit, &cursors, partition_id, groups, count, idle);
	era_close(&cursors);
	UnregisterSnapshot(snapshot);
}

bool
is_due(const RetentionRules *rules, const GroupLimit *limit, TimestampTz pushed_by, TimestampTz created_at,
	   int64 end_offset)
{
	return pushed_by < rules->old ||
		   (pushed_by < rules->completed && end_offset <= limit->completed && created_at < limit->start_at);
}

/* The partition's first segment. */
struct FirstSegment
{
	bool any; /* one is visible */
	TimestampTz pushed_by;
	TimestampTz created_at;
	int64 end;
};

/*
 * segment_pushed_by, unless the clock is already nearer to created_at. Then it may have been behind, and not quite have
 * caught up, in which case the earlier time is the wrong one.
 */
TimestampTz
pushed_by_of(SegmentTable table, TupleTableSlot *slot, int64 partition_id, DatedSegment *next = nullptr)
{
	const TimestampTz created_at = slot_int8(slot, segment_col_created_at);
	const TimestampTz pushed_by =
		segment_pushed_by(&table, partition_id, slot_int8(slot, segment_col_base_offset), segment_time(slot), next);

	return pushed_by < created_at && GetCurrentTimestamp() < pushed_by / 2 + created_at / 2 ? pushed_by : created_at;
}

/* Read the first segment without a lock, because usually there is nothing to do. */
FirstSegment
first_segment(Relation segments, Relation index, int64 partition_id, const LogStart *start)
{
	IndexScan scan;
	FirstSegment first = {};

	index_scan_open(&scan, segments, index);
	if (index_scan_first(&scan, {partition_id, {key_from, start->offset}}))
		first = {true, pushed_by_of({segments, index}, scan.slot, partition_id),
				 slot_int8(scan.slot, segment_col_created_at), slot_int8(scan.slot, segment_col_end_offset)};
	index_scan_close(&scan);
	return first;
}

/* The segments to delete, in order, and the partition's start after that. */
struct Due
{
	ItemPointerData *tids;
	int count;
	bool more;
	LogStart start;
};

/*
 * Under the lock, find the leading segments that are due. The dirty scan stops at the first uncommitted row: the start
 * must not move past a segment that may yet become visible.
 */
void
find_due(Relation segments, Relation index, int64 partition_id, const RetentionRules *rules, const GroupLimit *limit,
		 TimestampTz stop_at, Due *due)
{
	DatedSegment next;
	IndexScan scan;

	Assert(holds_partition_lock(partition_id));
	/* or a seek could move a cursor back below the groups' limit */
	Assert(rules->completed <= rules->old || holds_seek_lock(partition_id));
	due->tids = (ItemPointerData *) palloc(sizeof(ItemPointerData) * max_rows);
	index_scan_open_dirty(&scan, segments, index);
	index_scan_start(&scan, {partition_id, {key_from, due->start.offset}});
	while (index_scan_next(&scan))
	{
		const TimestampTz pushed_by = pushed_by_of({segments, index}, scan.slot, partition_id, &next);
		const TimestampTz created_at = slot_int8(scan.slot, segment_col_created_at);
		const int64 end = slot_int8(scan.slot, segment_col_end_offset);

		if (dirty_row_owner(&scan.dirty, scan.slot) == RowOwner::running ||
			!is_due(rules, limit, pushed_by, created_at, end))
			break;
		/* half of the time is for the deletion */
		if (due->count == max_rows || (due->count > 0 && GetCurrentTimestamp() >= stop_at))
		{
			due->more = true;
			break;
		}
		due->tids[due->count++] = scan.slot->tts_tid;
		due->start.offset = end + 1;
		/* so a partition that has run empty forgets a time from the future */
		due->start.last_created_at = pushed_by < created_at ? pushed_by : Max(due->start.last_created_at, created_at);
	}
	index_scan_close(&scan);
}

/*
 * Cache the tail again that the lock has evicted, as the owner's last step. A deletion ends at or below it, so it is
 * right whether or not we commit, and the next push needs neither a search nor the partition's lock.
 */
void
give_back(int64 partition_id, const Tail *tail)
{
	if (tail->base != no_tail && !is_from_future(tail->created_at))
		tail_put(own_install_id(), partition_id, tail);
}

/* Release the locks of a step that has changed nothing. */
RetentionStep
unlock(int64 partition_id, bool locked, bool seek_locked)
{
	if (locked)
		partition_unlock(partition_id);
	if (seek_locked)
		partition_seek_unlock(partition_id);
	return RetentionStep::nothing;
}

RetentionStep
warn_locked(const QueueRow *queue, const PartitionRow *partition)
{
	/* another tenant's names appear neither in a session's messages nor in its lines of the server log */
	const bool is_ours =
		whereToSendOutput == DestNone || memcmp(&queue->tenant, session_tenant(), sizeof(pg_uuid_t)) == 0;

	ereport(is_ours ? WARNING : LOG_SERVER_ONLY,
			(errcode(errcode_flush_timeout),
			 is_ours ? errmsg("could not lock partition \"%s\" of queue \"%s\"; its clean-up is postponed",
							  partition->name, queue->name)
					 : errmsg("could not lock partition %lld; its clean-up is postponed",
							  (long long) partition->partition_id),
			 errdetail("Waited %d ms for it (queen.flush_timeout).", setting_flush_timeout)));
	return RetentionStep::nothing;
}

void
tell_groups(const QueueRow *queue, int64 partition_id, decltype(xact_notes_touched) *note)
{
	int count;
	const GroupRow *groups = group_list(queue->queue_id, nullptr, &count);

	for (int i = 0; i < count; i++)
		note(own_install_id(), queue->queue_id, groups[i].group_id, partition_id);
}

/* Delete as many due segments as the time allows. */
RetentionStep
delete_due(Relation segments, Relation index, const QueueRow *queue, const PartitionRow *partition,
		   const RetentionRules *rules, const FirstSegment *first)
{
	const int64 partition_id = partition->partition_id;
	const bool asks = rules->completed > rules->old;
	TimestampTz stop_at;
	GroupLimit limit = {PG_INT64_MAX, DT_NOEND, (int64 *) palloc(sizeof(int64)), 0};
	Due due = {};
	Tail tail = {no_tail};

	if (asks)
	{
		if (!partition_seek_lock(partition_id))
			return warn_locked(queue, partition);
		/* before the append lock, so that pushes do not wait however many groups there are */
		ask_groups(&limit, queue, partition_id, rules->idle);
		if (!is_due(rules, &limit, first->pushed_by, first->created_at, first->end))
			return unlock(partition_id, false, true);
	}
	if (!partition_lock(partition_id, &tail))
	{
		(void) unlock(partition_id, false, asks);
		return warn_locked(queue, partition);
	}
	log_start_read(partition_id, &due.start);
	if (asks)
		/* ask the groups that were created, or became active, since we first asked */
		ask_groups(&limit, queue, partition_id, rules->idle);
	stop_at = GetCurrentTimestamp() + max_time / 2;
	find_due(segments, index, partition_id, rules, &limit, stop_at, &due);
	Assert(tail.base == no_tail || tail.base >= due.start.offset);
	/* the rules must not come from a clock that has been set back since */
	if (due.count == 0 || is_from_future(rules->now))
	{
		give_back(partition_id, &tail);
		return unlock(partition_id, true, asks);
	}
	/* deleting TOAST chunks needs a snapshot, which must see what the dirty scan saw */
	PushActiveSnapshot(GetLatestSnapshot());
	for (int i = 0; i < due.count; i++)
		delete_row_seen(segments, &due.tids[i], GetActiveSnapshot());
	PopActiveSnapshot();
	log_start_write(partition_id, &due.start);
	/* a group may be waiting to retry one of the deleted messages, and can now go on with the next */
	if (first->pushed_by < rules->old || rules->idle != DT_NOBEGIN)
		tell_groups(queue, partition_id, xact_notes_touched);
	CommandCounterIncrement();
	give_back(partition_id, &tail);
	return due.more ? RetentionStep::more : RetentionStep::done;
}

/* If the newest segment is undated, record that it was pushed by now, which dates all before it. Keeps the lock then. */
bool
date_newest(Relation segments, Relation index, const QueueRow *queue, const PartitionRow *partition,
			const LogStart *start)
{
	const int64 partition_id = partition->partition_id;
	IndexScan scan;
	bool dates;

	if (tables_are_before_1_3())
		return false;
	index_scan_open(&scan, segments, index);
	dates = index_scan_first(&scan, {partition_id, {key_from, start->offset}}, BackwardScanDirection) &&
			is_from_future(segment_time(scan.slot)) && partition_lock(partition_id);
	if (dates && lock_row(segments, &scan.slot->tts_tid, scan.snapshot, false) != TM_Ok)
	{
		partition_unlock(partition_id);
		dates = false;
	}
	if (dates)
	{
		SegmentRow row(scan.slot);

		row.set_pushed_at(GetCurrentTimestamp());
		PushActiveSnapshot(scan.snapshot);
		update_row(segments, scan.slot->tts_tid, known_column_count(Table::log_segments), row.values, row.nulls);
		PopActiveSnapshot();
		/* a pop's dirty scan may have missed both versions */
		tell_groups(queue, partition_id, xact_notes_pending);
	}
	index_scan_close(&scan);
	return dates;
}

} // namespace

RetentionRules
retention_rules(const QueueOptions *options, TimestampTz now)
{
	auto before = [now](int64 age) { return age == option_off ? (TimestampTz) DT_NOBEGIN : now - age; };

	return {before(options->retention), before(options->completed_retention), before(options->group_expiry),
			setting_partition_expiry == 0 ? (TimestampTz) DT_NOBEGIN
										  : now - (int64) setting_partition_expiry * USECS_PER_SEC,
			now};
}

RetentionStep
retention_step(const QueueRow *queue, const PartitionRow *partition, const RetentionRules *rules)
{
	const int64 partition_id = partition->partition_id;
	Relation segments = open_table(Table::log_segments, RowExclusiveLock);
	Relation index =
		open_index(segments, {segment_col_partition_id + 1, segment_col_base_offset + 1}, RowExclusiveLock);
	RetentionStep step = RetentionStep::nothing;
	LogStart start;
	FirstSegment first;

	log_start_read(partition_id, &start);
	first = first_segment(segments, index, partition_id, &start);
	if (!first.any)
		step = partition_expire(partition, &start, rules->unused) ? RetentionStep::done : RetentionStep::nothing;
	else if (date_newest(segments, index, queue, partition, &start))
		step = RetentionStep::more;
	else if (first.pushed_by < Max(rules->old, rules->completed))
		step = delete_due(segments, index, queue, partition, rules, &first);
	index_close(index, NoLock);
	table_close(segments, NoLock);
	return step;
}

int64
retention_age(const QueueOptions *options)
{
	auto age = [](int64 option) { return option == option_off ? PG_INT64_MAX : option; };

	return Min(age(options->retention), age(options->completed_retention));
}

TimestampTz
retention_due_since(bool empty, TimestampTz since, int64 age)
{
	TimestampTz due;

	if (empty)
		age = setting_partition_expiry == 0 ? PG_INT64_MAX : (int64) setting_partition_expiry * USECS_PER_SEC;
	return age == PG_INT64_MAX || pg_add_s64_overflow(since, age, &due) ? (TimestampTz) DT_NOEND : due;
}

TimestampTz
retention_due(const PartitionRow *partition, int64 age)
{
	Relation segments = open_table(Table::log_segments, AccessShareLock);
	Relation index = open_index(segments, {segment_col_partition_id + 1, segment_col_base_offset + 1}, AccessShareLock);
	LogStart start;
	FirstSegment first;

	log_start_read(partition->partition_id, &start);
	first = first_segment(segments, index, partition->partition_id, &start);
	index_close(index, NoLock);
	table_close(segments, NoLock);
	return retention_due_since(!first.any,
							   first.any ? first.pushed_by : Max(partition->created_at, start.last_created_at), age);
}

} // namespace queen
