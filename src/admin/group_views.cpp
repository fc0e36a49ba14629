/*
 * group_views.cpp: queen.list_groups, lag and list_partitions.
 *
 * Raises. Locks only tables, and works on a standby. Reads with one snapshot. Each partition and group costs one probe
 * for the cursor and, if it lags, two for a time.
 */

#include "log/catalog/groups.h"
#include "log/segments/ends_walk.h"
#include "message/paging.h"
#include "queue/queues.h"
#include "server/calls/errors.h"
#include "server/calls/result_rows.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/tables/rewrites.h"

namespace queen
{

namespace
{

enum class CursorState
{
	idle,
	ready,
	leased,
	blocked,
};

constexpr const char *state_names[] = {"idle", "ready", "leased", "blocked"};

/* A group's position in a partition. */
struct GroupStanding
{
	bool has_cursor;
	int64 committed;
	int64 lag;
	bool lagging;
	TimestampTz oldest_at; /* of the first message that is not completed, when lagging */
	CursorState state;
};

/* What a call reads from. */
struct View
{
	QueueRow queue;
	Snapshot snapshot;
	TimestampTz now;
	SegmentTable segments;
	EraHandle cursors;
	LogPositions positions;
	EndsWalk walk;
};

void
view_open(View *view, Name queue_name)
{
	queue_get_log(setting_tenant(), queue_name, hint_for_groups, &view->queue);
	view->snapshot = register_snapshot_for(
		{Table::log_partitions, Table::log_starts, Table::log_segments, Table::log_groups, Table::log_cursors});
	view->now = GetCurrentTimestamp();
	segment_table_open(&view->segments);
	era_open_to_read(&view->cursors, &cursor_table);
	log_positions_open(&view->positions, &view->segments, &view->cursors);
	ends_walk_open(&view->walk, &view->positions, view->queue.log_id, view->snapshot, EndsDetail::none);
}

void
view_close(View *view)
{
	ends_walk_close(&view->walk);
	log_positions_close(&view->positions);
	era_close(&view->cursors);
	segment_table_close(&view->segments);
	UnregisterSnapshot(view->snapshot);
}

/* found: the group's cursor, or null. last_base: where the last segment begins, or any greater offset. */
GroupStanding
stand(View *view, int64 partition_id, const PartitionEnds *ends, int64 last_base, const GroupRow *group,
	  const Cursor *found)
{
	GroupStanding standing = {};
	Cursor cursor;

	standing.has_cursor = found != nullptr;
	if (standing.has_cursor)
		cursor = *found;
	else
		cursor.committed = group_start_in(&view->positions, partition_id, group, ends, view->snapshot, false);

	/* messages that retention has deleted do not count as lag */
	standing.committed = Max(cursor.committed, ends->first - 1);
	standing.lag = Max(ends->last - standing.committed, 0);
	standing.oldest_at = ends->newest_at;
	standing.lagging = standing.lag > 0 && (standing.committed + 1 >= last_base ||
											log_time_after(&view->positions, partition_id, standing.committed,
														   view->snapshot, &standing.oldest_at));
	/* a delivery that rolled back has left nothing in the cursor */
	if (standing.lagging)
		cursor_show_failures(partition_id, group->group_id, &cursor);
	if (cursor.leased && cursor.lease_until > view->now)
		standing.state = CursorState::leased;
	else if (cursor_awaits_retry(&cursor, partition_id, view->now))
		standing.state = CursorState::blocked;
	else
		standing.state = standing.lagging ? CursorState::ready : CursorState::idle;
	return standing;
}

GroupStanding
stand_alone(View *view, int64 partition_id, const PartitionEnds *ends, const GroupRow *group)
{
	const bool found = era_seek(&view->cursors, {partition_id, group->group_id}, view->snapshot) == EraSeek::found;
	Cursor cursor;

	if (found)
		cursor_read(&view->cursors, &cursor);
	era_release_snapshot(&view->cursors);
	return stand(view, partition_id, ends, PG_INT64_MAX, group, found ? &cursor : nullptr);
}

/* Call visit(i, standing) for each partition of the walk's page, in order. */
template <typename Visit>
void
stand_in_page(View *view, const GroupRow *group, Visit visit)
{
	const std::span<PageEnds> page = view->walk.page;
	auto *cursors = (Cursor *) palloc(sizeof(Cursor) * page.size());
	bool found[ends_walk_page_size] = {};

	page_cursors_read(&view->cursors, page, group->group_id, view->snapshot, [&](Size i, TupleTableSlot *slot) {
		int64 keys[2];

		cursor_read_slot(slot, keys, &cursors[i]);
		found[i] = true;
	});
	for (Size i = 0; i < page.size(); i++)
		visit(i,
			  stand(view, page[i].partition_id, &page[i], page[i].last_base, group, found[i] ? &cursors[i] : nullptr));
	pfree(cursors);
}

/* A group's sums over the partitions. */
struct GroupSums
{
	int64 partitions;
	int64 lag;
	int64 leased;
	int64 blocked;
	bool lagging;
	TimestampTz oldest_at;
};

void
add_standing(GroupSums *sums, const GroupStanding *standing)
{
	sums->partitions += standing->has_cursor ? 1 : 0;
	sums->lag += standing->lag;
	sums->leased += standing->state == CursorState::leased ? 1 : 0;
	sums->blocked += standing->state == CursorState::blocked ? 1 : 0;
	if (standing->lagging && (!sums->lagging || standing->oldest_at < sums->oldest_at))
		sums->oldest_at = standing->oldest_at;
	sums->lagging = sums->lagging || standing->lagging;
}

/* A call of list_partitions. */
struct PartitionPage
{
	FunctionCallInfo fcinfo;
	View view;
	const GroupRow *group; /* may be null */
	int64 rows_left;
	MemoryContext per_row;
};

constexpr char partition_position = 'p';

bool
put_partition(PartitionPage *page, const PartitionRow *partition)
{
	MemoryContext caller = MemoryContextSwitchTo(page->per_row);
	const bool no_group = page->group == nullptr;
	GroupStanding standing = {};
	PartitionEnds ends;

	MemoryContextReset(page->per_row);
	log_ends(&page->view.positions, partition->partition_id, page->view.snapshot, &ends);
	if (!no_group)
		standing = stand_alone(&page->view, partition->partition_id, &ends, page->group);
	put_row(page->fcinfo,
			{partition->name, ends.first, ends.last, ends.last - ends.first + 1, null_if(!ends.any, ends.newest_at),
			 null_if(no_group, standing.committed), null_if(no_group, standing.lag),
			 null_if(!standing.lagging, standing.oldest_at), null_if(no_group, state_names[(int) standing.state]),
			 position_text(partition_position, {}, partition->name)});
	MemoryContextSwitchTo(caller);
	return --page->rows_left > 0;
}

} // namespace

/*
 * queen.list_groups(queue) returns setof (consumer_group, start_at, paused, created_at, active_at, partitions, lag,
 * leased, blocked, oldest_at)
 */
SQL_FUNCTION(queen_list_groups)
{
	Name queue_name = queue_argument(fcinfo, Right::consumer);
	View view;
	GroupRow *groups;
	GroupSums *sums;
	int count;

	InitMaterializedSRF(fcinfo, 0);
	view_open(&view, queue_name);
	groups = group_list(view.queue.queue_id, view.snapshot, &count);
	count =
		(int) (std::remove_if(groups, groups + count,
							  [&](const GroupRow &group) { return !may_see_group(fcinfo, queue_name, group.name); }) -
			   groups);
	sums = (GroupSums *) palloc0(sizeof(GroupSums) * (Size) Max(count, 1));
	while (count > 0 && ends_walk_next(&view.walk))
		for (int i = 0; i < count; i++)
			stand_in_page(&view, &groups[i],
						  [&](Size, const GroupStanding &standing) { add_standing(&sums[i], &standing); });
	view_close(&view);
	for (int i = 0; i < count; i++)
		put_row(fcinfo, {groups[i].name, null_if(!groups[i].has_start, groups[i].start_at), groups[i].paused,
						 groups[i].created_at, groups[i].active_at, sums[i].partitions, sums[i].lag, sums[i].leased,
						 sums[i].blocked, null_if(!sums[i].lagging, sums[i].oldest_at)});
	return (Datum) 0;
}

/* queen.lag(queue, consumer_group) returns setof (partition, committed, end_offset, lag, oldest_at, state) */
SQL_FUNCTION(queen_lag)
{
	Name group_name = name_argument(fcinfo, 1, "consumer_group");
	Name queue_name = queue_argument(fcinfo, Right::consumer, &group_name);
	MemoryContext per_page;
	View view;
	GroupRow group;

	InitMaterializedSRF(fcinfo, 0);
	per_page = AllocSetContextCreate(CurrentMemoryContext, "queen lag", ALLOCSET_DEFAULT_SIZES);
	view_open(&view, queue_name);
	if (!group_find(view.queue.queue_id, group_name, &group))
		raise_unknown_group(view.queue.name, group_name);
	while (ends_walk_next(&view.walk))
	{
		MemoryContext caller = MemoryContextSwitchTo(per_page);

		MemoryContextReset(per_page);
		stand_in_page(&view, &group, [&](Size i, const GroupStanding &standing) {
			put_row(fcinfo, {view.walk.rows[i].name, standing.committed, view.walk.page[i].last, standing.lag,
							 null_if(!standing.lagging, standing.oldest_at), state_names[(int) standing.state]});
		});
		MemoryContextSwitchTo(caller);
	}
	view_close(&view);
	return (Datum) 0;
}

/*
 * queen.list_partitions(queue, max_rows, prefix, consumer_group, after) returns setof (partition, first_offset,
 * end_offset, messages, newest_at, committed, lag, oldest_at, state, resume_after)
 */
SQL_FUNCTION(queen_list_partitions)
{
	const bool has_group = !PG_ARGISNULL(3);
	const Name group_name = has_group ? name_argument(fcinfo, 3, "consumer_group") : Name{};
	const Name queue_name = queue_argument(fcinfo, Right::consumer, has_group ? &group_name : nullptr);
	const char *prefix = PG_ARGISNULL(2) ? "" : text_to_cstring(PG_GETARG_TEXT_PP(2));
	const char *after = nullptr;
	PartitionPage page = {};
	GroupRow group;

	page.fcinfo = fcinfo;
	page.rows_left = max_rows_argument(fcinfo, 1);
	(void) position_argument(fcinfo, 4, partition_position, {}, &after);
	InitMaterializedSRF(fcinfo, 0);
	page.per_row = AllocSetContextCreate(CurrentMemoryContext, "queen partition", ALLOCSET_DEFAULT_SIZES);
	view_open(&page.view, queue_name);
	if (has_group && !group_find(page.view.queue.queue_id, group_name, &group))
		raise_unknown_group(page.view.queue.name, group_name);
	page.group = has_group ? &group : nullptr;
	partitions_by_name(&page.view.walk.partitions, page.view.queue.log_id, prefix, after, page.view.snapshot,
					   std::bind_front(put_partition, &page));
	view_close(&page.view);
	return (Datum) 0;
}

} // namespace queen
