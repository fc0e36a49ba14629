/*
 * group_limits.cpp: what the groups still need of some partitions. See group_limits.h; README.md says why it is safe.
 *
 * Raises. No locks but the tables'. Runs in backends and workers.
 */
#include "upkeep/group_limits.h"

#include "log/catalog/group_activity.h"
#include "log/segments/cursors.h"
#include "log/segments/partition_lock.h"
#include "server/processes/clock_history.h"
#include "server/tables/key_merge.h"

namespace queen
{

namespace
{

void
lower_to_cursor(GroupLimit *limit, const GroupSurvey *survey, TupleTableSlot *slot)
{
	const int64 retention = survey->rules->now - survey->rules->completed;
	TimestampTz rises_at = DT_NOEND;
	int64 keys[2];
	Cursor cursor;

	cursor_read_slot(slot, keys, &cursor);

	const core::CompletedBy by = core::completions_by(cursor.completions, cursor.committed, survey->now - retention);
	int64 completed = cursor.committed;

	/* marks are rounded up, which must not delay a retention of 0; and they may be from a clock that was ahead */
	if (by.next_at != core::completions_never && retention > 0)
		if (const int64 left = retention - least_age(by.next_at, survey->now); left > 0)
		{
			completed = by.offset;
			rises_at = survey->now + left;
		}
	if (completed <= limit->completed)
		limit->rises_at = completed < limit->completed ? rises_at : Max(limit->rises_at, rises_at);
	limit->completed = Min(limit->completed, completed);
}

/* For a cursor that is being changed: any of its versions may be the one that survives. */
void
lower_to_versions(GroupSurvey *survey, GroupLimit *limit, int64 group_id)
{
	bool any = false;
	auto lower = [&](TupleTableSlot *slot) {
		lower_to_cursor(limit, survey, slot);
		any = true;
	};

	/* none is visited if the one found was replaced and committed meanwhile */
	while (era_each_version(&survey->cursors, {limit->partition_id, group_id}, lower) && !any)
		CHECK_FOR_INTERRUPTS();
	if (!any)
		limit->start_at = DT_NOBEGIN;
}

/* For a group without a visible cursor. An uncommitted seek may have created one, before the group's start. */
void
lower_to_start(GroupSurvey *survey, GroupLimit *limit, const GroupRow *group, Snapshot snapshot)
{
	if (group->has_start &&
		era_seek(&survey->cursors, {limit->partition_id, group->group_id}, snapshot) == EraSeek::absent)
		limit->start_at = Min(limit->start_at, group->start_at);
	else
		limit->start_at = DT_NOBEGIN;
	era_release_snapshot(&survey->cursors);
}

/* Add the snapshot's groups that have yet to be asked. Returns false if it sees no group at all. */
bool
add_groups(GroupSurvey *survey, Snapshot snapshot, LocalArray<const GroupRow *> *added)
{
	LocalArray<int64> &asked = survey->asked;
	const int before = asked.count;
	int count;
	const GroupRow *groups = group_list(survey->queue_id, snapshot, &count);

	for (const GroupRow &group : std::span(groups, (Size) count))
		if (!std::binary_search(asked.begin(), asked.begin() + before, group.group_id) &&
			!group_is_idle(&group, survey->rules->idle))
		{
			asked.append(group.group_id);
			added->append(&group);
		}
	std::sort(asked.begin(), asked.end());
	return count > 0;
}

} // namespace

void
group_survey_open(GroupSurvey *survey, int64 queue_id, const RetentionRules *rules)
{
	*survey = {queue_id, rules};
	era_open(&survey->cursors, &cursor_table);
}

void
group_survey_ask(GroupSurvey *survey, std::span<GroupLimit *const> limits)
{
	if (limits.empty())
		return;

	Snapshot snapshot = register_latest_snapshot();
	LocalArray<const GroupRow *> groups = {};
	const bool has_groups = add_groups(survey, snapshot, &groups);
	SnapshotData dirty;
	KeyMerge cursors;

	survey->now = GetCurrentTimestamp();
	/* a dirty scan may miss a row that is being updated, but not one that is being inserted */
	InitDirtySnapshot(dirty);
	(void) add_groups(survey, &dirty, &groups);
	/* backwards, so that each cursor's newest era comes first. A dirty scan may also see a group twice */
	std::ranges::sort(groups, std::greater(), &GroupRow::group_id);
	groups.count = (int) (std::unique(groups.begin(), groups.end(),
									  [](const GroupRow *a, const GroupRow *b) { return a->group_id == b->group_id; }) -
						  groups.begin());
	key_merge_open(&cursors, survey->cursors.state, survey->cursors.state_index, snapshot, BackwardScanDirection,
				   limits.front()->partition_id);
	for (Size i = limits.size(); i-- > 0;)
	{
		GroupLimit *limit = limits[i];

		Assert(holds_seek_lock(limit->partition_id));
		/* nobody has consumed anything */
		if (!has_groups)
			limit->start_at = DT_NOBEGIN;
		for (const GroupRow *group : groups)
			if (!key_merge_seek(&cursors, limit->partition_id, group->group_id, group->group_id))
				lower_to_start(survey, limit, group, snapshot);
			else if (row_is_replaced(cursors.scan.slot))
				lower_to_versions(survey, limit, group->group_id);
			else
				lower_to_cursor(limit, survey, cursors.scan.slot);
	}
	key_merge_close(&cursors);
	UnregisterSnapshot(snapshot);
}

void
group_survey_close(GroupSurvey *survey)
{
	era_close(&survey->cursors);
}

} // namespace queen
