/*
 * retention.cpp: deleting the segments at the beginnings of partitions. See retention.h; README.md says why it is safe.
 *
 * Each phase reads an index once for all partitions of the step, and passes on those that still have work.
 *
 * Raises. Locks: the partitions' seek locks if groups are asked, then their append locks, both to the end of the
 * transaction. Runs in backends and workers.
 */
#include "upkeep/retention.h"

#include "hotlist/xact_notes.h"
#include "capture/capture.h"
#include "log/catalog/groups.h"
#include "log/segments/cursors.h"
#include "log/segments/partition_lock.h"
#include "log/segments/segment_rows.h"
#include "log/segments/segment_times.h"
#include "log/segments/starts.h"
#include "server/settings.h"
#include "server/tables/key_merge.h"
#include "server/tables/step_budget.h"
#include "server/transactions/locks.h"
#include "upkeep/dropped.h"
#include "upkeep/group_limits.h"
#include "upkeep/losses.h"

namespace queen
{

namespace
{

constexpr int max_rows = 2000;
constexpr int max_cursors = 2000;
constexpr int brief_wait_ms = 25;

struct SegmentAge
{
	TimestampTz pushed_by;
	TimestampTz created_at;
	int64 end;
};

struct Trim
{
	RetentionVisit *visit;
	GroupLimit limit;
	LogStart start;
	bool is_empty;
	SegmentAge first;
	bool has_seek_lock;
	bool has_lock;

	int64
	id() const
	{
		return visit->partition_id;
	}
};

/* What a step deletes before a group has completed it. */
struct Unread
{
	int64 messages;
	int64 partition_id; /* that the next two are of */
	bool has_cursor;
	int64 committed;
};

struct TrimStep
{
	const QueueRow *queue;
	const RetentionRules *rules;
	RetentionWait wait;
	std::span<Trim> trims; /* that are left */
	std::span<const GroupRow> groups;
	SegmentTable segments;
	Relation starts;
	Relation starts_index;
	bool has_changed;
	Unread *unread; /* for each group; null if losses are not counted */
	EraHandle cursors;
	int32 captured_partitions = -1; /* until it is needed */
};

/* ---- locks ---- */

bool
take_lock(const TrimStep *step, Trim *trim, LockClass lock_class, int64 id)
{
	const LOCKTAG tag = lock_tag(lock_class, id);

	if (step->wait == RetentionWait::flush_timeout ? lock_in_time(tag, ExclusiveLock) : lock_try(tag, ExclusiveLock))
		return true;
	if (step->wait == RetentionWait::briefly &&
		run_with_timeout(brief_wait_ms, false, [&] { lock_wait(tag, ExclusiveLock); }))
		return true;
	trim->visit->outcome = RetentionOutcome::locked;
	return false;
}

/* This leaves the tail cached, so most pushes go on. */
bool
lock_appends(const TrimStep *step, Trim *trim)
{
	trim->has_lock = trim->has_lock || take_lock(step, trim, LockClass::append, trim->id());
	return trim->has_lock;
}

/* Go on with the partitions for which the test holds, and unlock the others. */
template <typename Test>
void
keep_if(TrimStep *step, Test test)
{
	Size kept = 0;

	for (Trim &trim : step->trims)
	{
		CHECK_FOR_INTERRUPTS();
		if (test(&trim))
		{
			step->trims[kept++] = trim;
			continue;
		}
		if (trim.has_lock)
			partition_unlock(trim.id());
		if (trim.has_seek_lock)
			partition_seek_unlock(trim.id());
	}
	step->trims = step->trims.first(kept);
}

/* ---- what is due ---- */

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

SegmentAge
age_of(const TrimStep *step, const Trim *trim, TupleTableSlot *slot, DatedSegment *next = nullptr)
{
	return {pushed_by_of(step->segments, slot, trim->id(), next), slot_int8(slot, segment_col_created_at),
			slot_int8(slot, segment_col_end_offset)};
}

/* When a rule's cutoff will have reached a time. */
TimestampTz
reached_at(const RetentionRules *rules, TimestampTz cutoff, TimestampTz time)
{
	return retention_due_since(false, time, cutoff == DT_NOBEGIN ? PG_INT64_MAX : rules->now - cutoff);
}

void
leave(Trim *trim, TimestampTz due, bool is_held)
{
	trim->visit->outcome = RetentionOutcome::nothing;
	trim->visit->due = due;
	trim->visit->is_held = is_held;
}

/* May the segment go, as far as the groups have been asked? If not, the visit ends at it. */
bool
check_due(const RetentionRules *rules, Trim *trim, const SegmentAge &segment)
{
	const GroupLimit &limit = trim->limit;
	const bool is_ripe = segment.pushed_by < rules->completed;

	if (segment.pushed_by < rules->old ||
		(is_ripe && segment.end <= limit.completed && segment.created_at < limit.start_at))
		return true;

	const TimestampTz freed_at = is_ripe ? limit.rises_at : reached_at(rules, rules->completed, segment.pushed_by);

	leave(trim, Min(reached_at(rules, rules->old, segment.pushed_by), freed_at),
		  is_ripe || is_from_future(segment.pushed_by, rules->now));
	return false;
}

/* Backwards, because an old snapshot may keep many versions of a row, of which the visible one tends to be the last. */
void
read_starts(TrimStep *step, Snapshot snapshot)
{
	KeyMerge rows;

	key_merge_open(&rows, step->starts, step->starts_index, snapshot, BackwardScanDirection, step->trims.front().id());
	for (Size i = step->trims.size(); i-- > 0;)
		step->trims[i].start =
			key_merge_seek(&rows, step->trims[i].id()) ? log_start_of_slot(rows.scan.slot) : LogStart{};
	key_merge_close(&rows);
}

/* Without a lock, because there may be nothing to do. */
void
read_first_segments(TrimStep *step)
{
	Snapshot snapshot = register_latest_snapshot();
	KeyMerge rows;

	read_starts(step, snapshot);
	key_merge_open(&rows, step->segments.table, step->segments.index, snapshot, ForwardScanDirection,
				   step->trims.back().id());
	for (Trim &trim : step->trims)
	{
		trim.is_empty = !key_merge_seek(&rows, trim.id(), trim.start.offset);
		if (!trim.is_empty)
			trim.first = age_of(step, &trim, rows.scan.slot);
	}
	key_merge_close(&rows);
	UnregisterSnapshot(snapshot);
}

void
ask_groups(TrimStep *step, GroupSurvey *survey)
{
	GroupLimit *limits[retention_batch_size];
	Size count = 0;

	for (Trim &trim : step->trims)
		limits[count++] = &trim.limit;
	group_survey_ask(survey, {limits, count});
}

/* ---- changes ---- */

void
tell_groups(const TrimStep *step, const Trim *trim, decltype(xact_notes_touched) *note)
{
	for (const GroupRow &group : step->groups)
		note(own_install_id(), step->queue->queue_id, group.group_id, trim->id());
}

bool
find_partition(int64 partition_id, PartitionRow *row)
{
	PartitionTable partitions;
	bool found;

	partition_table_open(&partitions, AccessShareLock);
	found = partition_find_by_id(&partitions, partition_id, row);
	partition_table_close(&partitions);
	return found;
}

bool
is_of_capture(TrimStep *step, const char *partition)
{
	if (strspn(partition, "0123456789") != strlen(partition))
		return false;
	if (step->captured_partitions < 0)
		step->captured_partitions = partitions_captured_into(step->queue);
	return strtoll(partition, nullptr, 10) < step->captured_partitions;
}

/* Delete an empty partition if it has been unused for long enough. */
void
expire(TrimStep *step, Trim *trim)
{
	const RetentionRules *rules = step->rules;
	const int64 log_row = log_start_of_new(step->queue->log_id);
	TimestampTz used_at = trim->start.last_created_at;
	PartitionRow partition = {0, nullptr, DT_NOBEGIN};

	if (used_at < rules->unused && !find_partition(trim->id(), &partition))
	{
		trim->visit->outcome = RetentionOutcome::gone;
		return;
	}
	used_at = Max(used_at, partition.created_at);
	if (used_at >= rules->unused)
		leave(trim, reached_at(rules, rules->unused, used_at), false);
	/* a writer of a captured table would have to wait for the transaction that creates it again */
	else if (is_of_capture(step, partition.name))
		leave(trim, reached_at(rules, rules->unused, rules->now), false);
	/* partition_expire would wait for these. It takes them again, and keeps them if it succeeds */
	else if (lock_appends(step, trim) && take_lock(step, trim, LockClass::append, log_row))
	{
		leave(trim, DT_NOEND, true);
		if (partition_expire(&partition, &trim->start, rules->unused))
		{
			trim->visit->outcome = RetentionOutcome::gone;
			step->has_changed = true;
		}
		partition_unlock(log_row);
	}
}

/*
 * If the newest segment is undated, record that it was pushed by now, which dates all before it. Returns true if the
 * visit ends with that, or with the attempt.
 */
bool
date_newest(TrimStep *step, Trim *trim)
{
	Relation table = step->segments.table;
	IndexScan scan;
	bool is_undated;

	if (!(trim->visit->may_be_undated || is_from_future(trim->first.pushed_by, step->rules->now)))
		return false;
	index_scan_open(&scan, table, step->segments.index);
	is_undated = index_scan_first(&scan, {trim->id(), {key_from, trim->start.offset}}, BackwardScanDirection) &&
				 is_from_future(segment_time(scan.slot));
	if (is_undated)
		trim->visit->outcome = RetentionOutcome::locked;
	/* partition_lock evicts the tail, and its hold lasts to the commit */
	if (is_undated && lock_appends(step, trim) && lock_row(table, &scan.slot->tts_tid, scan.snapshot, false) == TM_Ok &&
		partition_lock(trim->id()))
	{
		SegmentRow row(scan.slot);

		row.set_pushed_at(GetCurrentTimestamp());
		PushActiveSnapshot(scan.snapshot);
		update_row(table, scan.slot->tts_tid, segment_cols, row.values, row.nulls);
		PopActiveSnapshot();
		/* a pop's dirty scan may have missed both versions */
		tell_groups(step, trim, xact_notes_pending);
		trim->visit->outcome = RetentionOutcome::more;
		step->has_changed = true;
	}
	index_scan_close(&scan);
	return is_undated;
}

/* Count the segment's messages that each group has yet to complete. */
void
count_unread(const TrimStep *step, int64 partition_id, int64 base, const SegmentAge &segment, Snapshot snapshot)
{
	for (Size i = 0; i < step->groups.size(); i++)
	{
		const GroupRow &group = step->groups[i];
		Unread *unread = &step->unread[i];

		if (unread->partition_id != partition_id)
		{
			IndexScan scan;

			index_scan_open(&scan, step->cursors.state, step->cursors.state_index, snapshot);
			unread->partition_id = partition_id;
			unread->has_cursor = index_scan_first(&scan, {partition_id, group.group_id}, BackwardScanDirection);
			unread->committed = unread->has_cursor ? cursor_committed(scan.slot) : -1;
			index_scan_close(&scan);
		}
		if (unread->has_cursor || segment.pushed_by >= group.start_at)
			unread->messages += Max(segment.end - Max(unread->committed, base - 1), 0);
	}
}

/*
 * Delete the leading segments that are due, and advance trim->start. Returns false if there were none.
 *
 * The start must not pass a segment that may yet become visible, so the scan is dirty, and stops at the first one that
 * the snapshot does not see. All predecessors of those that it sees were in the index before the scan began.
 */
bool
delete_leading(const TrimStep *step, Trim *trim, KeyMerge *rows, Snapshot snapshot, StepBudget *budget)
{
	const int before = budget->deleted;
	TupleTableSlot *slot = rows->scan.slot;
	LogStart *start = &trim->start;
	bool found = key_merge_seek(rows, trim->id(), start->offset);
	bool was_ahead = false;
	DatedSegment next;

	Assert(holds_partition_lock(trim->id()));
	/* or a seek could move a cursor back below the groups' limit */
	Assert(step->rules->completed <= step->rules->old || holds_seek_lock(trim->id()));
	for (; found; found = key_merge_next(rows))
	{
		const SegmentAge segment = age_of(step, trim, slot, &next);

		if (!check_due(step->rules, trim, segment))
			break;
		if (row_is_own(slot) || !table_tuple_satisfies_snapshot(step->segments.table, slot, snapshot))
		{
			leave(trim, DT_NOEND, true);
			break;
		}
		if (!budget->allows_row())
			break;
		if (step->unread != nullptr && segment.pushed_by < step->rules->old)
			count_unread(step, trim->id(), slot_int8(slot, segment_col_base_offset), segment, snapshot);
		delete_row_seen(step->segments.table, &slot->tts_tid, snapshot);
		budget->deleted++;
		start->offset = segment.end + 1;
		was_ahead = segment.pushed_by < segment.created_at;
		start->last_created_at = was_ahead ? segment.pushed_by : Max(start->last_created_at, segment.created_at);
	}
	if (!found)
		leave(trim, reached_at(step->rules, step->rules->unused, start->last_created_at), false);
	/* a partition that has run empty forgets a time from the future, which its cached tail has, too */
	if (!found && was_ahead)
		(void) partition_lock(trim->id());
	if (budget->deleted == before)
		return false;
	trim->visit->outcome =
		trim->visit->outcome == RetentionOutcome::nothing ? RetentionOutcome::done : RetentionOutcome::more;
	return true;
}

/* Under the locks, delete as many due segments as the budget allows. */
void
delete_due(TrimStep *step)
{
	Snapshot snapshot = register_latest_snapshot();
	StepBudget budget = {max_rows, GetCurrentTimestamp() + retention_step_time};
	TableWriter starts;
	KeyMerge rows;

	read_starts(step, snapshot);
	/* for the deletion of TOAST chunks */
	PushCopiedSnapshot(snapshot);
	key_merge_open(&rows, step->segments.table, step->segments.index, nullptr, ForwardScanDirection,
				   step->trims.back().id());
	keep_if(step,
			[&](Trim *trim) { return budget.allows_row() && delete_leading(step, trim, &rows, snapshot, &budget); });
	key_merge_close(&rows);
	table_writer_open(&starts, step->starts, start_cols, false);
	for (const Trim &trim : step->trims)
	{
		log_start_write(&starts, trim.id(), &trim.start);
		/* a group may be waiting to retry one of the deleted messages, and can now go on with the next */
		if (trim.first.pushed_by < step->rules->old || step->rules->idle != DT_NOBEGIN)
			tell_groups(step, &trim, xact_notes_touched);
		step->has_changed = true;
	}
	table_writer_close(&starts);
	for (Size i = 0; step->unread != nullptr && i < step->groups.size(); i++)
		if (step->unread[i].messages > 0)
			loss_add(step->queue, &step->groups[i], step->unread[i].messages);
	PopActiveSnapshot();
	UnregisterSnapshot(snapshot);
	CommandCounterIncrement();
}

void
run_phases(TrimStep *step)
{
	const RetentionRules *rules = step->rules;
	const bool asks = rules->completed > rules->old;
	GroupSurvey survey;

	/* tables are locked before partitions */
	if (asks)
		group_survey_open(&survey, step->queue->queue_id, rules);
	read_first_segments(step);
	keep_if(step, [&](Trim *trim) {
		if (trim->is_empty)
			expire(step, trim);
		return !trim->is_empty && !date_newest(step, trim) && check_due(rules, trim, trim->first);
	});
	if (asks)
	{
		keep_if(step,
				[&](Trim *trim) { return trim->has_seek_lock = take_lock(step, trim, LockClass::seek, trim->id()); });
		/* before the append locks, so that pushes do not wait however many groups there are */
		ask_groups(step, &survey);
	}
	keep_if(step, [&](Trim *trim) { return check_due(rules, trim, trim->first) && lock_appends(step, trim); });
	if (asks)
	{
		/* those that were created, or became active, since we first asked */
		ask_groups(step, &survey);
		group_survey_close(&survey);
	}
	/* the rules must not come from a clock that has been set back since */
	if (is_from_future(rules->now))
		keep_if(step, [](Trim *trim) {
			leave(trim, DT_NOEND, true);
			return false;
		});
	if (!step->trims.empty())
		delete_due(step);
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

bool
retention_step(const QueueRow *queue, const RetentionRules *rules, std::span<RetentionVisit> visits, RetentionWait wait)
{
	Trim trims[retention_batch_size];
	TrimStep step = {queue, rules, wait};
	int group_count;

	Assert(!visits.empty() && visits.size() <= (wait == RetentionWait::never ? lengthof(trims) : 1));
	for (Size i = 0; i < visits.size(); i++)
	{
		visits[i].outcome = RetentionOutcome::not_reached;
		trims[i] = {&visits[i], {visits[i].partition_id}};
	}
	step.segments.table = open_table(Table::log_segments, RowExclusiveLock);
	step.segments.index =
		open_index(step.segments.table, {segment_col_partition_id + 1, segment_col_base_offset + 1}, RowExclusiveLock);
	step.starts = open_table(Table::log_starts, RowExclusiveLock);
	step.starts_index = open_index(step.starts, {start_col_partition_id + 1}, RowExclusiveLock);

	const GroupRow *groups = group_list(queue->queue_id, nullptr, &group_count);

	step.groups = {groups, (Size) group_count};
	step.trims = {trims, Min(visits.size(), (Size) max_cursors / (step.groups.size() + 1) + 1)};
	if (rules->old != DT_NOBEGIN && group_count > 0 && log_counts_losses(queue))
	{
		step.unread = (Unread *) palloc0(step.groups.size() * sizeof(Unread));
		/* tables are locked before partitions */
		era_open_to_read(&step.cursors, &cursor_table);
		table_close(open_table(Table::dismissals, RowExclusiveLock), NoLock);
	}
	run_phases(&step);
	if (step.unread != nullptr)
		era_close(&step.cursors);
	index_close(step.starts_index, NoLock);
	table_close(step.starts, NoLock);
	index_close(step.segments.index, NoLock);
	table_close(step.segments.table, NoLock);
	return step.has_changed;
}

void
retention_warn_locked(const QueueRow *queue, int64 partition_id, const char *detail)
{
	/* another tenant's names appear neither in a session's messages nor in its lines of the server log */
	const bool is_ours =
		whereToSendOutput == DestNone || memcmp(&queue->tenant, session_tenant(), sizeof(pg_uuid_t)) == 0;
	PartitionRow partition;

	if (!find_partition(partition_id, &partition))
		return;
	ereport(is_ours ? WARNING : LOG_SERVER_ONLY,
			(errcode(errcode_flush_timeout),
			 is_ours ? errmsg("could not lock partition \"%s\" of queue \"%s\"; its clean-up is postponed",
							  partition.name, queue->name)
					 : errmsg("could not lock partition %lld; its clean-up is postponed", (long long) partition_id),
			 errdetail_internal("%s", detail)));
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

} // namespace queen
