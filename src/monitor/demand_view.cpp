/*
 * demand_view.cpp: queen.demand and queen.stat_demand, which tell an autoscaler how many deliveries run or could run.
 *
 * Raises. Locks: AccessShareLock on queen.queues and queen.log_groups; those of published.cpp,
 * queue/consumers.cpp and queue/event_counts.cpp. Runs in backends.
 */

#include "log/catalog/groups.h"
#include "monitor/published.h"
#include "monitor/collector_parts.h"
#include "queue/consumers.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/rights/rights.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* A worker that keeps up has nothing to do at most moments, and must not be stopped for that. */
constexpr int64 recent_delivery = USECS_PER_MINUTE;

/* What one call knows. Where a collection says 0 but may have missed something, the answer is 1. */
struct DemandCall
{
	Collection collected;
	TimestampTz now;
	bool is_stale;
	LocalArray<ConsumerEntry> working; /* the sessions whose open transaction has taken messages */
};

DemandCall
begin_call(int64 queue_id)
{
	DemandCall call = {published_collection(own_install_id(), queue_id), GetCurrentTimestamp()};

	call.is_stale = call.collected.now < call.now - late_after - 2 * (int64) setting_collect_interval * USECS_PER_SEC;
	for (const ConsumerEntry &entry : consumers_read(queue_id).entries)
		if (entry.uncommitted > 0)
			call.working.append(entry);
	return call;
}

/* The group is null for a work queue. */
bool
has_recent_delivery(const DemandCall &call, const QueueState &queue, const GroupState *group)
{
	const Trend &trend = group != nullptr ? group->trend : queue.trend;

	return trend.last[trend_delivered] > call.now - recent_delivery || trend_has_moved(queue, group, trend_delivered) ||
		   std::ranges::any_of(call.working, [&](const ConsumerEntry &entry) {
			   return entry.queue_id == queue.queue_id && (group == nullptr || entry.group_id == group->group_id);
		   });
}

bool
may_have_news(const DemandCall &call, const QueueState &queue)
{
	return call.is_stale || trend_has_moved(queue, nullptr, trend_added);
}

int64
demand_of(const DemandCall &call, const QueueState &queue, const GroupState *group, bool is_paused)
{
	const Demand &demand = group != nullptr ? group->demand : queue.demand;
	const int64 deliveries = demand.running + (is_paused ? 0 : demand.startable);

	if (deliveries > 0)
		return deliveries;
	return has_recent_delivery(call, queue, group) || (!is_paused && may_have_news(call, queue));
}

/* Of a group that does not exist yet. Its first consumer creates it, so one must start. */
int64
demand_of_new_group(const DemandCall &call, const QueueState &queue, bool is_paused)
{
	return !is_paused && (queue.total.messages > 0 || may_have_news(call, queue));
}

int64
demand_of_group(const DemandCall &call, const QueueRow *queue, const GroupRow &row)
{
	const bool is_paused = queue->paused || row.paused;

	for (const GroupState &group : call.collected.groups)
		if (group.group_id == row.group_id)
			return demand_of(call, call.collected.queues.items[0], &group, is_paused);
	return demand_of_new_group(call, call.collected.queues.items[0], is_paused);
}

} // namespace

/* queen.demand(queue, consumer_group, options) returns bigint */
SQL_FUNCTION(queen_demand)
{
	const Name name = queue_argument(fcinfo, Right::admin);
	const Name group_name = has_argument(fcinfo, 1) ? name_argument(fcinfo, 1, "consumer_group") : Name{};
	QueueRow queue;
	GroupRow group;
	int64 total = 0;
	int count;

	check_no_options(fcinfo);
	if (RecoveryInProgress())
		raise_wrong_state(errmsg("recovery is in progress"),
						  errdetail("A standby does not know the demand of queue \"%s\".", name_to_cstring(name)),
						  errhint("Connect to the primary."));
	if (!queue_find(setting_tenant(), name, &queue))
		PG_RETURN_INT64(0);
	if (group_name.data != nullptr)
		queue_check_kind(&queue, QueueKind::log, "Omit consumer_group for a work queue.");

	const DemandCall call = begin_call(queue.queue_id);
	const Collection &collected = call.collected;

	/* it may have messages, and 0 would keep its workers stopped */
	if (collected.queues.count == 0 || collected.queues.items[0].log_id != queue.log_id)
		PG_RETURN_INT64(!queue.paused);
	if (queue.kind == QueueKind::work)
		PG_RETURN_INT64(demand_of(call, collected.queues.items[0], nullptr, queue.paused));

	const int64 of_new_group = demand_of_new_group(call, collected.queues.items[0], queue.paused);

	if (group_name.data != nullptr)
		PG_RETURN_INT64(group_find(queue.queue_id, group_name, &group) ? demand_of_group(call, &queue, group)
																	   : of_new_group);

	const GroupRow *groups = group_list(queue.queue_id, nullptr, &count);

	for (const GroupRow &row : std::span(groups, (Size) count))
		total += demand_of_group(call, &queue, row);
	PG_RETURN_INT64(count > 0 ? total : of_new_group);
}

/* queen.stat_demand(options) returns setof record */
SQL_FUNCTION(queen_stat_demand)
{
	const DemandCall call = RecoveryInProgress() ? DemandCall{} : begin_call(0);
	const Collection &collected = call.collected;

	check_no_options(fcinfo);
	InitMaterializedSRF(fcinfo, 0);
	for (const QueueState &queue : collected.queues)
	{
		CHECK_FOR_INTERRUPTS();
		if (queue.group_count == 0)
			put_row(fcinfo, {&queue.tenant, queue.name, nullptr,
							 queue.kind == QueueKind::work ? demand_of(call, queue, nullptr, queue.paused)
														   : demand_of_new_group(call, queue, queue.paused)});
	}
	for (const GroupState &group : collected.groups)
	{
		/* NOLINTNEXTLINE(clang-analyzer-core.NullDereference): each group has its queue */
		const QueueState &queue = collected.queues.items[group.queue];

		CHECK_FOR_INTERRUPTS();
		put_row(fcinfo,
				{&queue.tenant, queue.name, group.name, demand_of(call, queue, &group, queue.paused || group.paused)});
	}
	return keep_visible_statistics(fcinfo);
}

} // namespace queen
