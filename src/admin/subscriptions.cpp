/*
 * subscriptions.cpp: queen.subscribe and unsubscribe.
 *
 * Raises. Locks the group's unique key (subscribe) or row (unsubscribe), and the keys of new cursors. Waits for
 * transactions that are creating the queue, or creating or changing the group.
 */
#include "admin/seek_retention.h"
#include "hotlist/xact_notes.h"
#include "log/catalog/groups.h"
#include "log/segments/ends_walk.h"
#include "queue/queues.h"
#include "server/calls/call_site.h"
#include "server/calls/errors.h"
#include "server/calls/json.h"
#include "server/memory/containers.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/tables/era_batch.h"
#include "server/tables/rewrites.h"
#include "server/transactions/audit.h"
#include "upkeep/retired_groups.h"
#include "server/calls/clipping.h"

namespace queen
{

namespace
{

/* Where a subscription starts. */
struct SubscriptionStart
{
	bool latest;
	bool has_time;
	TimestampTz at;
};

void
add_start_hint(void *)
{
	errhint("Valid values are earliest, latest, and a timestamp.");
}

SubscriptionStart
start_argument(FunctionCallInfo fcinfo, int argno)
{
	SubscriptionStart start = {};
	ErrorContextCallback context = {error_context_stack, add_start_hint, nullptr};
	char *given;

	require_argument(fcinfo, argno, "start");
	given = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	start.latest = strcmp(given, "latest") == 0;
	if (start.latest || strcmp(given, "earliest") == 0)
		return start;

	error_context_stack = &context;
	start.at = DatumGetTimestampTz(DirectFunctionCall3(timestamptz_in, CStringGetDatum(datetime_input(given)),
													   ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1)));
	error_context_stack = context.previous;
	start.has_time = true;
	if (start.at > GetCurrentTimestamp())
		raise_invalid(errmsg("start \"%s\" is in the future", excerpt(given)),
					  errhint("Use latest to get what is committed from now on."));
	return start;
}

/*
 * Give a new group a cursor at the end of each partition, as one snapshot sees it. Running and prepared pushes are
 * delivered later. Partitions without a visible message need no cursor, nor do those created later: all their messages
 * come after the snapshot.
 */
void
seed_at_end(const QueueRow *queue, const GroupRow *group)
{
	Snapshot snapshot = register_snapshot_for({Table::log_partitions, Table::log_starts, Table::log_segments});
	SegmentTable segments;
	EraHandle cursors;
	LogPositions positions;
	EndsWalk walk;
	EraBatch batch;

	segment_table_open(&segments);
	era_open(&cursors, &cursor_table);
	log_positions_open(&positions, &segments, &cursors);
	ends_walk_open(&walk, &positions, queue->log_id, snapshot, EndsDetail::settled);
	/* nobody else knows the group */
	era_batch_open(&batch, &cursors);
	while (ends_walk_next(&walk))
		for (const PageEnds &ends : walk.page)
		{
			Cursor cursor;

			cursor.committed =
				ends.settled ? ends.last : log_settled(&positions, ends.partition_id, &ends, ends.last, snapshot);
			if (cursor.committed < ends.first)
				continue;
			cursor_store(&cursors, &cursor);
			era_batch_add(&batch, {ends.partition_id, group->group_id});
		}
	era_batch_close(&batch);
	ends_walk_close(&walk);
	log_positions_close(&positions);
	era_close(&cursors);
	segment_table_close(&segments);
	UnregisterSnapshot(snapshot);
}

} // namespace

/* queen.subscribe(queue, consumer_group, start, expires) returns void */
SQL_FUNCTION(queen_subscribe)
{
	Name queue_name;
	Name group_name;
	SubscriptionStart start;
	QueueRow queue;
	GroupRow group;
	int64 expires = 0;

	guard_write("queen.subscribe()");
	group_name = name_argument(fcinfo, 1, "consumer_group");
	queue_name = queue_argument(fcinfo, Right::consumer, &group_name);
	start = start_argument(fcinfo, 2);
	if (has_argument(fcinfo, 3))
		expires = interval_argument(fcinfo, 3, "expires", USECS_PER_MINUTE, max_retention);
	do
	{
		queue_ensure(setting_tenant(), queue_name, setting_auto_create, &queue);
		queue_check_kind(&queue, QueueKind::log, hint_for_groups);
	}
	/* without the lock, a concurrent drop would miss the new group */
	while (!queue_hold(setting_tenant(), queue_name, &queue));
	xact_notes_set_changed();
	/* an existing group keeps its position: only a seek moves it */
	if (!group_subscribe(setting_tenant(), queue.queue_id, group_name, start.has_time ? &start.at : nullptr, expires,
						 &group))
		/* keep it from expiring before its worker's first pop */
		group_touch(&group);
	else if (start.latest)
		seed_at_end(&queue, &group);
	else if (start.has_time)
		warn_of_deleted(&queue, start.at);
	PG_RETURN_VOID();
}

namespace
{

bool
unsubscribe(int64 queue_id, Name name)
{
	GroupRow group;
	QueueRow queue;

	if (!group_delete(queue_id, name, &group))
		return false;
	group_retire(&group);
	if (queue_find_by_id(queue_id, &queue))
		audit_queue(psprintf("removed consumer group %s of", json_string(group.name)), name_from_cstring(queue.name));
	return true;
}

bool
unsubscribe_everywhere(Name name)
{
	LocalArray<int64> queue_ids = {};
	bool found = false;

	groups_each(nullptr, [&](const GroupRow *group) {
		if (memcmp(&group->tenant, setting_tenant(), UUID_LEN) == 0 && name_view(name) == group->name)
			queue_ids.append(group->queue_id);
	});

	/* lock in one order, so that two calls cannot deadlock */
	std::ranges::sort(queue_ids);
	for (const int64 queue_id : queue_ids)
		found |= unsubscribe(queue_id, name);
	return found;
}

} // namespace

/* queen.unsubscribe(queue, consumer_group) returns boolean */
SQL_FUNCTION(queen_unsubscribe)
{
	Name queue_name;
	Name group_name;
	QueueRow queue;

	guard_write("queen.unsubscribe()");
	group_name = name_argument(fcinfo, 1, "consumer_group");
	if (!has_filter(fcinfo, 0, "queue"))
	{
		check_all_queues(fcinfo, Right::consumer, &group_name);
		return BoolGetDatum(unsubscribe_everywhere(group_name));
	}
	queue_name = queue_argument(fcinfo, Right::consumer, &group_name);
	queue_get_log(setting_tenant(), queue_name, hint_for_groups, &queue);
	return BoolGetDatum(unsubscribe(queue.queue_id, group_name));
}

} // namespace queen
