/*
 * demand_view.cpp: queen.demand and queen.stat_demand, which tell an autoscaler how many deliveries run or could run.
 *
 * Raises. Locks: AccessShareLock on queen.queues and queen.log_groups; those of published.cpp and
 * queue/event_counts.cpp. Runs in backends.
 */
#include "log/catalog/groups.h"
#include "monitor/published.h"
#include "monitor/trends.h"
#include "server/calls/call_site.h"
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

/* The group is null for a work queue. */
int64
demand_of(const QueueState &queue, const GroupState *group, bool is_paused)
{
	const Demand &demand = group != nullptr ? group->demand : queue.demand;
	const int64 deliveries = demand.running + (is_paused ? 0 : demand.startable);

	return deliveries > 0 ? deliveries : trend_has_delivery(queue, group, GetCurrentTimestamp() - recent_delivery);
}

/* Of a group that does not exist yet. Its first consumer creates it, so one must start. */
int64
demand_of_new_group(const QueueState &queue, bool is_paused)
{
	return !is_paused && queue.total.messages > 0;
}

int64
demand_of_group(const Collection &collected, const QueueRow *queue, const GroupRow &row)
{
	const bool is_paused = queue->paused || row.paused;

	for (const GroupState &group : collected.groups)
		if (group.group_id == row.group_id)
			return demand_of(collected.queues.items[0], &group, is_paused);
	return demand_of_new_group(collected.queues.items[0], is_paused);
}

} // namespace

QUEEN_FUNCTION(queen_demand)
QUEEN_FUNCTION(queen_stat_demand)

/* queen.demand(queue, consumer_group, options) returns bigint */
Datum
queen_demand(PG_FUNCTION_ARGS)
{
	const Name name = queue_argument(fcinfo, Right::admin);
	const Name group_name = has_argument(fcinfo, 1) ? name_argument(fcinfo, 1, "consumer_group") : Name{};
	QueueRow queue;
	GroupRow group;
	int64 total = 0;
	int count;

	check_no_options(fcinfo);
	if (RecoveryInProgress())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE), errmsg("recovery is in progress"),
						errdetail("A standby does not know the demand of queue \"%s\".", name_to_cstring(name)),
						errhint("Connect to the primary.")));
	if (!queue_find(setting_tenant(), name, &queue))
		PG_RETURN_INT64(0);
	if (group_name.data != nullptr)
		queue_check_kind(&queue, QueueKind::log, "Omit consumer_group for a work queue.");

	const Collection collected = published_collection(own_install_id(), queue.queue_id);

	/* it may have messages, and 0 would keep its workers stopped */
	if (collected.queues.count == 0 || collected.queues.items[0].log_id != queue.log_id)
		PG_RETURN_INT64(!queue.paused);
	if (queue.kind == QueueKind::work)
		PG_RETURN_INT64(demand_of(collected.queues.items[0], nullptr, queue.paused));

	const int64 of_new_group = demand_of_new_group(collected.queues.items[0], queue.paused);

	if (group_name.data != nullptr)
		PG_RETURN_INT64(group_find(queue.queue_id, group_name, &group) ? demand_of_group(collected, &queue, group)
																	   : of_new_group);

	const GroupRow *groups = group_list(queue.queue_id, nullptr, &count);

	for (const GroupRow &row : std::span(groups, (Size) count))
		total += demand_of_group(collected, &queue, row);
	PG_RETURN_INT64(count > 0 ? total : of_new_group);
}

/* queen.stat_demand(options) returns setof record */
Datum
queen_stat_demand(PG_FUNCTION_ARGS)
{
	const Collection collected = RecoveryInProgress() ? Collection{} : published_collection(own_install_id());

	check_no_options(fcinfo);
	InitMaterializedSRF(fcinfo, 0);
	for (const QueueState &queue : collected.queues)
	{
		CHECK_FOR_INTERRUPTS();
		if (queue.group_count == 0)
			put_row(fcinfo, {&queue.tenant, queue.name, nullptr,
							 queue.kind == QueueKind::work ? demand_of(queue, nullptr, queue.paused)
														   : demand_of_new_group(queue, queue.paused)});
	}
	for (const GroupState &group : collected.groups)
	{
		const QueueState &queue = collected.queues.items[group.queue];

		CHECK_FOR_INTERRUPTS();
		put_row(fcinfo,
				{&queue.tenant, queue.name, group.name, demand_of(queue, &group, queue.paused || group.paused)});
	}
	return keep_visible_statistics(fcinfo);
}

} // namespace queen
