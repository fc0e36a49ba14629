/*
 * statistics.cpp: reads and resets the counters of rings and of the pool. Takes shard locks.
 */
#include "core/hotlist/directory.h"
#include "core/hotlist/slots.h"

namespace queen::core::hotlist
{

namespace
{

/* The earliest ready_since in a ring. The oldest candidate of each list is at its head. */
Micros
oldest_ready(const Hotlist &hotlist, RingRef ring) noexcept
{
	Micros oldest = 0;

	for (std::uint32_t s = 0; s < hotlist.pool->shards; s++)
	{
		const Area area = area_of(hotlist, s);
		const Lane &lane = lane_at(hotlist, ring.index, s);

		if (lane.ready.load(memory_order_relaxed) == 0)
			continue;
		lock_shard_shared(hotlist, area);
		for (const std::uint32_t head : {first_ready(area, lane, false), first_ready(area, lane, true)})
			if (lane.ring_id == ring.id && head != 0 && (oldest == 0 || area.slots[head].ready_since < oldest))
				oldest = area.slots[head].ready_since;
		unlock_shard(hotlist, area);
	}
	return oldest;
}

} // namespace

std::uint32_t
ring_places(const Hotlist &hotlist) noexcept
{
	return hotlist.pool->rings_high.load(memory_order_acquire);
}

std::uint64_t
slot_places(const Hotlist &hotlist) noexcept
{
	return std::uint64_t{hotlist.pool->slots - 1} * hotlist.pool->shards;
}

bool
ring_statistics(const Hotlist &hotlist, std::uint32_t index, RingStatistics *statistics) noexcept
{
	const std::uint64_t before =
		index < hotlist.pool->rings ? ring_at(hotlist, index).dropped_before.load(memory_order_relaxed) : 0;

	*statistics = {};
	if (!ring_key(hotlist, index, &statistics->key, &statistics->ring))
		return false;

	const Ring &ring = ring_at(hotlist, index);
	statistics->ready = ring_total(hotlist, index, &Lane::ready);
	statistics->parked = ring_total(hotlist, index, &Lane::parked);
	statistics->checked_out = ring_total(hotlist, index, &Lane::checked_out);
	statistics->oldest_ready = oldest_ready(hotlist, statistics->ring);
	statistics->marks = ring_total(hotlist, index, &Lane::marks);
	statistics->takes = ring_total(hotlist, index, &Lane::takes);
	statistics->clears = ring_total(hotlist, index, &Lane::clears);
	statistics->requeues = ring.requeues.load(memory_order_relaxed);
	statistics->conflicts = ring.conflicts.load(memory_order_relaxed);
	statistics->dropped = ring.dropped.load(memory_order_relaxed) - before;
	for (int i = 0; i < verdict_count; i++)
		statistics->verdicts[i] = ring.verdicts[i].load(memory_order_relaxed);
	statistics->reseeds = ring.reseeds.load(memory_order_relaxed);
	statistics->reseed_rows = ring.reseed_rows.load(memory_order_relaxed);
	statistics->reseed_repairs = ring.reseed_repairs.load(memory_order_relaxed);
	statistics->last_reseed = ring.last_reseed.load(memory_order_relaxed);
	statistics->last_reseed_took = ring.last_reseed_took.load(memory_order_relaxed);
	statistics->last_served = ring.last_served.load(memory_order_relaxed);
	statistics->owes = owes(hotlist, statistics->ring, 0, 0);
	return true;
}

void
pool_statistics(const Hotlist &hotlist, PoolStatistics *statistics) noexcept
{
	const Pool *pool = hotlist.pool;

	*statistics = {};
	statistics->bytes = pool->size;
	statistics->shards = pool->shards;
	statistics->slots = slot_places(hotlist);
	for (std::uint32_t s = 0; s < pool->shards; s++)
		statistics->slots_used += area_of(hotlist, s).shard->used.load(memory_order_relaxed);
	statistics->rings = pool->rings;
	statistics->rings_used = pool->rings_used.load(memory_order_relaxed);
	statistics->evicted_rings = pool->evicted_rings.load(memory_order_relaxed);
	statistics->refused_rings = pool->refused_rings.load(memory_order_relaxed);
	statistics->refused_slots = pool->refused_slots.load(memory_order_relaxed);
}

void
ring_reset_counters(Ring &ring) noexcept
{
	for (Counter *counter : {&ring.reseeds, &ring.reseed_rows, &ring.requeues, &ring.conflicts, &ring.reseed_repairs})
		counter->store(0, memory_order_relaxed);
	for (Counter &counter : ring.verdicts)
		counter.store(0, memory_order_relaxed);
}

void
reset_statistics(const Hotlist &hotlist, std::uint32_t database) noexcept
{
	for_each_ring(hotlist, [&](const RingKey &key, RingRef reference) {
		if (database != 0 && key.queue.database != database)
			return;

		Ring &ring = ring_at(hotlist, reference.index);
		ring_reset_counters(ring);
		ring.dropped_before.store(ring.dropped.load(memory_order_relaxed), memory_order_relaxed);
		for (std::uint32_t s = 0; s < hotlist.pool->shards; s++)
		{
			const Area area = area_of(hotlist, s);
			Lane &lane = lane_at(hotlist, reference.index, s);

			lock_shard(hotlist, area);
			for (Counter *counter : {&lane.marks, &lane.takes, &lane.clears})
				counter->store(0, memory_order_relaxed);
			unlock_shard(hotlist, area);
		}
	});
	for (Counter *counter : {&hotlist.pool->evicted_rings, &hotlist.pool->refused_rings, &hotlist.pool->refused_slots})
		counter->store(0, memory_order_relaxed);
}

} // namespace queen::core::hotlist
