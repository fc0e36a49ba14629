/*
 * shortages.cpp: shared memory that has run short. See shortages.h.
 *
 * Raises. Locks: those of each area, briefly; AccessShareLock on the groups. Runs in backends, also on a standby.
 */
#include "bgworker/shortages.h"

#include "hotlist/pool.h"
#include "log/catalog/groups.h"
#include "log/segments/tail_cache.h"
#include "monitor/published.h"
#include "queue/consumers.h"
#include "server/clock.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

const char *
hint_for(const char *settings, bool was_refused = false)
{
	if (!was_refused)
		return psprintf("Increase %s, and restart the server.", settings);
	return psprintf("The system has refused dynamic shared memory. Make room in /dev/shm, or set %s and restart the "
					"server, which then reserves the memory.",
					settings);
}

/* A full pool alone is no problem: it keeps the rings of dropped and idle groups until their room is needed. */
bool
lacks_hotlist_room()
{
	hot::PoolStatistics pool;

	if (!hotlist_exists())
		return false;
	hot::pool_statistics(hotlist(), &pool);
	if (pool.refused_slots == 0 || pool.slots_used * 5 < pool.slots * 4)
		return false;
	for (uint32 i = 0; i < hot::ring_places(hotlist()); i++)
	{
		hot::RingStatistics ring;
		GroupRow group;

		if (hot::ring_statistics(hotlist(), i, &ring) && ring.key.queue.database == MyDatabaseId &&
			ring.key.queue.install_id == own_install_id() &&
			(ring.owes == hot::Owes::incomplete || ring.owes == hot::Owes::full) &&
			group_find_by_id(ring.key.group_id, &group))
			return true;
	}
	return false;
}

/* Do groups that are in use compete for rings? */
bool
lacks_hotlist_rings()
{
	const int64 since = monotonic_now() - 5 * USECS_PER_MINUTE;
	hot::PoolStatistics pool;
	uint64 in_use = 0;

	if (!hotlist_exists())
		return false;
	hot::pool_statistics(hotlist(), &pool);
	if (pool.evicted_rings + pool.refused_rings == 0 || pool.rings_used < pool.rings)
		return false;
	for (uint32 i = 0; i < pool.rings; i++)
		if (hot::RingStatistics ring; hot::ring_statistics(hotlist(), i, &ring))
			in_use += ring.last_served > since;
	return in_use * 10 >= pool.rings * 9;
}

/* These two have a null item if there is room. */
StatusItem
consumers_shortage()
{
	const Consumers consumers = consumers_read(consumers_of_no_queue);

	if (consumers.incomplete == 0)
		return {};
	return {"consumers", "incomplete",
			psprintf("Sessions of which pg_stat_queen_consumers does not show every queue: %d.", consumers.incomplete),
			hint_for("queen.state_consumers", consumers.lack_memory)};
}

} // namespace

const char *
shortage_state_hint()
{
	return hint_for("queen.state_queues and queen.state_groups", published_lacks_memory());
}

void
shortages_put_status(StatusItems *items)
{
	if (const StatusItem item = consumers_shortage(); item.item != nullptr)
		items->append(item);
}

void
shortages_add_problems(LocalArray<Problem> *problems)
{
	if (const char *what = lacks_hotlist_room()	   ? "partitions with work"
						   : lacks_hotlist_rings() ? "active consumer groups"
												   : nullptr)
		problems->append({Severity::warning, "hotlist_full", "The hot-list is full",
						  psprintf("Not all %s fit into it, so pops take longer. Nothing is lost.", what),
						  hint_for("queen.hotlist_size")});
	if (TailCache::is_crowded())
		problems->append({Severity::notice, "partition_cache_full", "The partition cache is full",
						  "In the last five minutes, more partitions were pushed to than fit into it, in all databases "
						  "together. Pushes take longer. Nothing is lost.",
						  hint_for("queen.partition_cache_size")});
	if (const StatusItem item = consumers_shortage(); item.item != nullptr)
		problems->append(
			{Severity::warning, "incomplete_consumers", "Not all consumers are watched", item.detail, item.hint});
}

} // namespace queen
