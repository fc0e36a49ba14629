/*
 * sweep.cpp: periodic upkeep of the hot-list. See sweep.h.
 *
 * Raises only what logging raises. Locks: the pool's, in the core. Runs in keepers or, without one, in backends that
 * pop.
 */
#include "hotlist/sweep.h"

#include "server/clock.h"
#include "server/processes/agenda.h"
#include "server/settings.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

constexpr hot::Micros log_interval = 30 * USECS_PER_SEC;

/* Run job(time since its last run) once per interval across all processes. Returns when it is next due. */
template <typename Job>
hot::Micros
run_if_due(std::atomic<int64> *last, hot::Micros interval, Job job)
{
	const hot::Micros now = monotonic_now();
	int64 before = last->load(std::memory_order_relaxed);

	if (now - before >= interval && last->compare_exchange_strong(before, now, std::memory_order_relaxed))
		job(now - before);
	return last->load(std::memory_order_relaxed) + interval;
}

uint64
walks_since_last_log(uint64 walks)
{
	const uint64 before = hotlist_upkeep_state()->logged_walks.exchange(walks, std::memory_order_relaxed);

	/* a smaller total means that the counters were reset */
	return walks < before ? walks : walks - before;
}

uint64
load_of(const hot::RingStatistics *ring)
{
	return ring->ready + ring->parked;
}

void
log_ring(const hot::RingStatistics *ring, NameRing name_ring)
{
	StringInfoData names;

	initStringInfo(&names);
	if (name_ring != nullptr)
		name_ring(ring->key, &names);
	ereport(LOG, (errmsg("queen: hot-list: database %u, queue %lld, group %lld: %llu ready, %llu parked, %llu "
						 "checked out, %llu marks, %llu takes%s",
						 ring->key.queue.database, (long long) ring->key.queue.queue_id, (long long) ring->key.group_id,
						 (unsigned long long) ring->ready, (unsigned long long) ring->parked,
						 (unsigned long long) ring->checked_out, (unsigned long long) ring->marks,
						 (unsigned long long) ring->takes, names.data)));
}

void
log_busiest(hot::Micros elapsed, NameRing name_ring)
{
	hot::RingStatistics busiest[log_hotlist_max_rings];
	hot::RingStatistics ring;
	hot::RingStatistics sums = {};
	hot::PoolStatistics pool;
	const int most = setting_log_hotlist_rings;
	int count = 0;
	uint64 walks;

	for (uint32 i = 0; i < hot::ring_places(hotlist()); i++)
	{
		int place = count;

		if (!hot::ring_statistics(hotlist(), i, &ring))
			continue;
		sums.ready += ring.ready;
		sums.parked += ring.parked;
		sums.checked_out += ring.checked_out;
		sums.marks += ring.marks;
		sums.reseeds += ring.reseeds;
		sums.reseed_repairs += ring.reseed_repairs;
		if (load_of(&ring) == 0)
			continue;
		while (place > 0 && load_of(&busiest[place - 1]) < load_of(&ring))
			place--;
		if (place == most)
			continue;
		count = Min(count + 1, most);
		memmove(&busiest[place + 1], &busiest[place], sizeof(ring) * (size_t) (count - place - 1));
		busiest[place] = ring;
	}
	hot::pool_statistics(hotlist(), &pool);
	walks = walks_since_last_log(sums.reseeds);
	ereport(LOG,
			(errmsg("queen: hot-list: %llu of %llu candidates, %llu of %llu rings in use; %llu ready, %llu parked, "
					"%llu checked out, %llu marks; %llu walks since the last such line, %llu repairs by walks, "
					"%.2f walks a second",
					(unsigned long long) pool.slots_used, (unsigned long long) pool.slots,
					(unsigned long long) pool.rings_used, (unsigned long long) pool.rings,
					(unsigned long long) sums.ready, (unsigned long long) sums.parked,
					(unsigned long long) sums.checked_out, (unsigned long long) sums.marks, (unsigned long long) walks,
					(unsigned long long) sums.reseed_repairs, (double) walks * USECS_PER_SEC / (double) elapsed)));
	for (int i = 0; i < count; i++)
		log_ring(&busiest[i], name_ring);
}

} // namespace

hot::Micros
hotlist_upkeep(NameRing name_ring)
{
	const hot::Micros sweep_interval = (hot::Micros) setting_hotlist_idle_sweep_interval * USECS_PER_SEC;
	hot::Micros next_sweep = hot::never;
	hot::Micros next_log = hot::never;

	if (!hotlist_exists())
		return hot::never;
	if (sweep_interval > 0)
		next_sweep = run_if_due(&hotlist_upkeep_state()->swept_at, sweep_interval,
								[](hot::Micros) { (void) hot::sweep(hotlist(), monotonic_now()); });
	if (setting_log_hotlist)
		next_log = run_if_due(&hotlist_upkeep_state()->logged_at, log_interval,
							  [&](hot::Micros elapsed) { log_busiest(elapsed, name_ring); });
	return Min(next_sweep, next_log);
}

hot::Micros
hotlist_floor()
{
	return (hot::Micros) setting_hotlist_reseed_interval * USECS_PER_SEC;
}

hot::Micros
hotlist_serving_floor()
{
	return agenda_is_served() ? 0 : hotlist_floor();
}

} // namespace queen
