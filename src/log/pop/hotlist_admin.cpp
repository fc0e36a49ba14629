/*
 * hotlist_admin.cpp: queen.hotlist_candidates and hotlist_reseed, which show and refill a group's ring.
 *
 * Raises. Locks: those of the tables and of the hot-list's pool.
 */
#include "log/catalog/partitions.h"
#include "log/pop/ring_walk.h"
#include "server/calls/errors.h"
#include "server/calls/result_rows.h"
#include "server/clock.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/settings.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

constexpr int64 max_candidates = 10000;

/* The arguments queue and consumer_group, and the group's ring if it has one. */
struct Asked
{
	QueueRow queue;
	GroupRow group;
	ServedRing served;
	bool has_ring;
};

void
ask(FunctionCallInfo fcinfo, Right right, Asked *asked)
{
	Name group_name = name_argument(fcinfo, 1, "consumer_group");
	Name queue_name = queue_argument(fcinfo, right, &group_name);

	queue_get_log(setting_tenant(), queue_name, hint_for_groups, &asked->queue);
	if (!group_find(asked->queue.queue_id, group_name, &asked->group))
		raise_unknown_group(asked->queue.name, group_name);
	if (!hotlist_exists())
		raise_wrong_state(
			errmsg("the hot-list is not available"),
			errhint("Add queen to shared_preload_libraries, set queen.hotlist_size above 0, and restart the server."));
	asked->served.key = hotlist_ring_key(own_install_id(), asked->queue.queue_id, asked->group.group_id);
	asked->has_ring = hot::ring_find(hotlist(), asked->served.key, &asked->served.ring);
}

} // namespace

/* queen.hotlist_candidates(queue, consumer_group, k) returns setof record */
SQL_FUNCTION(queen_hotlist_candidates)
{
	const uint32 k = (uint32) count_argument(fcinfo, 2, "k", 1, max_candidates);
	Asked asked = {};
	PartitionTable partitions;
	hot::Taken *taken;
	uint32 count;

	ask(fcinfo, Right::consumer, &asked);
	InitMaterializedSRF(fcinfo, 0);
	if (!asked.has_ring || asked.queue.paused || asked.group.paused)
		return (Datum) 0;
	/* a pop would do that first */
	(void) hot::drain(hotlist(), max_candidates, monotonic_now(), hotlist_listener());
	taken = (hot::Taken *) palloc(sizeof(hot::Taken) * k);
	count = hot::candidates(hotlist(), asked.served.ring, k, taken, hotlist_max_taken);
	partition_table_open(&partitions, AccessShareLock);
	for (uint32 i = 0; i < count; i++)
	{
		PartitionRow partition;
		const bool found = partition_find_by_id(&partitions, taken[i].partition_id, &partition);

		put_row(fcinfo, {taken[i].partition_id, found ? partition.name : nullptr,
						 (double) Max(monotonic_now() - taken[i].ready_since, 0) / (double) USECS_PER_SEC});
	}
	partition_table_close(&partitions);
	return (Datum) 0;
}

/* queen.hotlist_reseed(queue, consumer_group) returns boolean */
SQL_FUNCTION(queen_hotlist_reseed)
{
	Asked asked = {};

	guard_take("queen.hotlist_reseed()");
	ask(fcinfo, Right::admin, &asked);
	if (!asked.has_ring &&
		(asked.group.own || asked.queue.own ||
		 hot::ring_register(hotlist(), asked.served.key, monotonic_now(), &asked.served.ring) == hot::Registered::full))
		return BoolGetDatum(false);
	return BoolGetDatum(ring_walk(&asked.queue, &asked.group, &asked.served));
}

} // namespace queen
