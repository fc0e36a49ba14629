/*
 * directory.cpp: finds, creates, evicts and forgets rings. Takes a directory lock, then shard locks.
 */
#include "core/hotlist/directory.h"

#include "core/hotlist/slots.h"

namespace queen::core::hotlist
{

namespace
{

/* ---- the stack of free ring places; lock-free because all directories share it ---- */

constexpr std::uint64_t place_mask = UINT32_MAX;
constexpr std::uint64_t one_change = place_mask + 1;

/* Allocate a place; false if none is free. */
bool
place_get(const Hotlist &hotlist, std::uint32_t *index) noexcept
{
	Pool *pool = hotlist.pool;
	std::uint64_t top = pool->free_rings.load(memory_order_acquire);
	std::uint32_t high = pool->rings_high.load(memory_order_relaxed);

	while ((top & place_mask) != 0)
	{
		*index = static_cast<std::uint32_t>(top & place_mask) - 1;

		const std::uint64_t below = ring_at(hotlist, *index).next_free.load(memory_order_relaxed);
		if (pool->free_rings.compare_exchange_weak(top, ((top & ~place_mask) + one_change) | below,
												   memory_order_acq_rel, memory_order_acquire))
			return true;
	}
	while (high < pool->rings)
		if (pool->rings_high.compare_exchange_weak(high, high + 1, memory_order_acq_rel, memory_order_relaxed))
		{
			*index = high;
			return true;
		}
	return false;
}

void
place_put(const Hotlist &hotlist, std::uint32_t index) noexcept
{
	Pool *pool = hotlist.pool;
	std::uint64_t top = pool->free_rings.load(memory_order_relaxed);

	do
		ring_at(hotlist, index).next_free.store(static_cast<std::uint32_t>(top & place_mask), memory_order_relaxed);
	while (!pool->free_rings.compare_exchange_weak(top, ((top & ~place_mask) + one_change) | (index + 1),
												   memory_order_acq_rel, memory_order_relaxed));
}

} // namespace

std::uint32_t &
ring_head(const Hotlist &hotlist, const QueueHash &hashed, std::int64_t group_id) noexcept
{
	const Pool *pool = hotlist.pool;
	const std::uint64_t hash = mix(hashed.hash ^ static_cast<std::uint64_t>(group_id));

	return at<std::uint32_t>(
		pool, pool->ring_heads)[hashed.directory * pool->directory_buckets + (hash >> 32) % pool->directory_buckets];
}

bool
ring_look_up(const Hotlist &hotlist, const QueueHash &hashed, const RingKey &key, RingRef *ring) noexcept
{
	for (std::uint32_t link = ring_head(hotlist, hashed, key.group_id); link != 0;
		 link = ring_at(hotlist, link - 1).ring_link)
		if (ring_at(hotlist, link - 1).key == key)
		{
			*ring = {link - 1, ring_at(hotlist, link - 1).id.load(memory_order_relaxed)};
			return true;
		}
	return false;
}

bool
ring_key(const Hotlist &hotlist, std::uint32_t index, RingKey *key, RingRef *ring) noexcept
{
	const Area area = area_of(hotlist, 0);
	bool there = false;

	/* places above the high-water mark have never held a ring */
	if (index >= hotlist.pool->rings_high.load(memory_order_acquire))
		return false;
	lock_shard_shared(hotlist, area);
	if (const std::uint64_t id = lane_at(hotlist, index, 0).ring_id; id != 0)
	{
		*key = ring_at(hotlist, index).key;
		*ring = {index, id};
		there = true;
	}
	unlock_shard(hotlist, area);
	return there;
}

/* ring_forget must close the first lane before it frees the place, so that lane's lock pins the ring. */
Ring *
ring_pin(const Hotlist &hotlist, RingRef ring) noexcept
{
	const Area area = area_of(hotlist, 0);

	if (!names_a_place(hotlist, ring))
		return nullptr;
	lock_shard_shared(hotlist, area);
	if (lane_at(hotlist, ring.index, 0).ring_id == ring.id)
		return &ring_at(hotlist, ring.index);
	unlock_shard(hotlist, area);
	return nullptr;
}

void
ring_unpin(const Hotlist &hotlist) noexcept
{
	unlock_shard(hotlist, area_of(hotlist, 0));
}

namespace
{

/* Take a link out of a chain. */
void
unlink(const Hotlist &hotlist, std::uint32_t *head, std::uint32_t link, std::uint32_t Ring::*next) noexcept
{
	while (*head != link)
		head = &(ring_at(hotlist, *head - 1).*next);
	*head = ring_at(hotlist, link - 1).*next;
}

/* Initialize a ring in a free place. The caller links it and opens its lanes. */
void
begin_ring(const Hotlist &hotlist, std::uint32_t index, const RingKey &key, Micros now) noexcept
{
	Ring &ring = ring_at(hotlist, index);

	ring.key = key;
	ring.delay.store(0, memory_order_relaxed);
	ring.window.store(0, memory_order_relaxed);
	ring.batch.store(hotlist.pool->window_batch, memory_order_relaxed);
	/* not reset, so that a late walk of the previous ring cannot pay this one's debt */
	ring.owed.fetch_add(1, memory_order_release);
	ring.restored.store(ring.dropped.load(memory_order_relaxed), memory_order_relaxed);
	ring.dropped_before.store(ring.dropped.load(memory_order_relaxed), memory_order_relaxed);
	ring.walker.store(0, memory_order_relaxed);
	ring.last_served.store(now, memory_order_relaxed);
	ring.asked.store(0, memory_order_relaxed);
	ring.resume_at.store(0, memory_order_relaxed);
	ring.reached.store(0, memory_order_relaxed);
	ring.floor_from.store(now, memory_order_relaxed);
	ring.last_reseed.store(0, memory_order_relaxed);
	ring.last_reseed_took.store(0, memory_order_relaxed);
	ring_reset_counters(ring);
}

/* mark() holds the directory lock, so it sees either all lanes open or none. */
void
open_lanes(const Hotlist &hotlist, std::uint32_t index, std::uint64_t id) noexcept
{
	for (std::uint32_t s = 0; s < hotlist.pool->shards; s++)
	{
		const Area area = area_of(hotlist, s);
		Lane &lane = lane_at(hotlist, index, s);

		lock_shard(hotlist, area);
		lane.ring_id = id;
		lane.head = lane.tail = 0;
		for (Count *count : {&lane.last_retry, &lane.ready, &lane.parked, &lane.checked_out})
			count->store(0, memory_order_relaxed);
		for (Counter *counter : {&lane.marks, &lane.takes, &lane.clears})
			counter->store(0, memory_order_relaxed);
		unlock_shard(hotlist, area);
	}
}

/* Forget a ring, if it still exists. */
bool
forget(const Hotlist &hotlist, const RingKey &key, RingRef ring) noexcept
{
	const QueueHash hashed = queue_hash(key.queue);
	RingRef there;
	bool gone = false;

	hotlist.locks->exclusive(directory_lock(hotlist, hashed.directory));
	if (ring_look_up(hotlist, hashed, key, &there) && there.id == ring.id)
	{
		ring_forget(hotlist, hashed, there);
		gone = true;
	}
	hotlist.locks->release(directory_lock(hotlist, hashed.directory));
	return gone;
}

/* Evict the least recently served ring of a sample; false if none qualifies. The caller holds no lock. */
bool
evict(const Hotlist &hotlist) noexcept
{
	constexpr std::uint32_t most = 32;
	const std::uint32_t places = hotlist.pool->rings;
	const std::uint32_t from = hotlist.pool->eviction_hand.fetch_add(most, memory_order_relaxed);
	Micros oldest = never;
	RingKey victim_key{};
	RingRef victim;

	for (std::uint32_t i = 0; i < most && i < places; i++)
	{
		const std::uint32_t index = (from + i) % places;
		RingKey key{};
		RingRef ring;

		if (!ring_key(hotlist, index, &key, &ring) || ring_total(hotlist, index, &Lane::checked_out) > 0 ||
			ring_at(hotlist, index).last_served.load(memory_order_relaxed) >= oldest)
			continue;
		oldest = ring_at(hotlist, index).last_served.load(memory_order_relaxed);
		victim = ring;
		victim_key = key;
	}
	if (victim.id == 0 || !forget(hotlist, victim_key, victim))
		return false;
	add(hotlist.pool->evicted_rings, 1);
	return true;
}

} // namespace

void
ring_forget(const Hotlist &hotlist, const QueueHash &hashed, RingRef ring) noexcept
{
	Ring &gone = ring_at(hotlist, ring.index);

	unlink(hotlist, &queue_head(hotlist, hashed), ring.index + 1, &Ring::queue_link);
	unlink(hotlist, &ring_head(hotlist, hashed, gone.key.group_id), ring.index + 1, &Ring::ring_link);
	gone.id.store(0, memory_order_release);
	for (std::uint32_t s = 0; s < hotlist.pool->shards; s++)
	{
		const Area area = area_of(hotlist, s);
		Lane &lane = lane_at(hotlist, ring.index, s);

		lock_shard(hotlist, area);
		lane.ring_id = 0;
		lane.head = lane.tail = 0;
		/* the slots are unreachable now, and are reclaimed lazily */
		bump(area.shard->garbage, slots_held(lane));
		for (Count *count : {&lane.last_retry, &lane.ready, &lane.parked, &lane.checked_out})
			count->store(0, memory_order_relaxed);
		unlock_shard(hotlist, area);
	}
	hotlist.pool->rings_used.fetch_sub(1, memory_order_relaxed);
	place_put(hotlist, ring.index);
}

Registered
ring_register(const Hotlist &hotlist, const RingKey &key, Micros now, RingRef *ring) noexcept
{
	const QueueHash hashed = queue_hash(key.queue);
	constexpr int tries = 4;

	for (int i = 0; i < tries; i++)
	{
		std::uint32_t index = 0;

		hotlist.locks->exclusive(directory_lock(hotlist, hashed.directory));
		const bool found = ring_look_up(hotlist, hashed, key, ring);
		const bool made = !found && place_get(hotlist, &index);
		if (made)
		{
			const std::uint64_t number = hotlist.pool->last_ring.fetch_add(1, memory_order_relaxed) + 1;
			Ring &added = ring_at(hotlist, index);

			*ring = {index, number << ring_index_bits | index};
			begin_ring(hotlist, index, key, now);
			added.queue_link = queue_head(hotlist, hashed);
			queue_head(hotlist, hashed) = index + 1;
			added.ring_link = ring_head(hotlist, hashed, key.group_id);
			ring_head(hotlist, hashed, key.group_id) = index + 1;
			added.id.store(ring->id, memory_order_release);
			open_lanes(hotlist, index, ring->id);
			hotlist.pool->rings_used.fetch_add(1, memory_order_relaxed);
		}
		hotlist.locks->release(directory_lock(hotlist, hashed.directory));
		if (found || made)
			return found ? Registered::found : Registered::created;
		if (!evict(hotlist))
			break;
	}
	add(hotlist.pool->refused_rings, 1);
	return Registered::full;
}

bool
ring_find(const Hotlist &hotlist, const RingKey &key, RingRef *ring) noexcept
{
	const QueueHash hashed = queue_hash(key.queue);

	hotlist.locks->shared(directory_lock(hotlist, hashed.directory));
	const bool found = ring_look_up(hotlist, hashed, key, ring);
	hotlist.locks->release(directory_lock(hotlist, hashed.directory));
	return found;
}

bool
ring_is(const Hotlist &hotlist, RingRef ring) noexcept
{
	return ring_of(hotlist, ring) != nullptr;
}

void
ring_defer(const Hotlist &hotlist, RingRef reference, const Deferral &deferral) noexcept
{
	Ring *ring = ring_of(hotlist, reference);

	if (ring == nullptr)
		return;

	const Micros delay = ring->delay.load(memory_order_relaxed);
	const Micros window = ring->window.load(memory_order_relaxed);
	const std::uint32_t batch = ring->batch.load(memory_order_relaxed);
	const std::uint32_t new_batch = deferral.batch != 0 ? deferral.batch : hotlist.pool->window_batch;
	if ((delay == deferral.delay && window == deferral.window && batch == new_batch) ||
		ring_pin(hotlist, reference) == nullptr)
		return;
	ring->delay.store(deferral.delay, memory_order_relaxed);
	ring->window.store(deferral.window, memory_order_relaxed);
	ring->batch.store(new_batch, memory_order_relaxed);
	if (deferral.delay < delay || deferral.window < window || (window != 0 && new_batch < batch))
		ring->owed.fetch_add(1, memory_order_release);
	ring_unpin(hotlist);
}

void
forget_ring(const Hotlist &hotlist, const RingKey &key) noexcept
{
	const QueueHash hashed = queue_hash(key.queue);
	RingRef ring;

	hotlist.locks->exclusive(directory_lock(hotlist, hashed.directory));
	if (ring_look_up(hotlist, hashed, key, &ring))
		ring_forget(hotlist, hashed, ring);
	hotlist.locks->release(directory_lock(hotlist, hashed.directory));
}

void
forget_queue(const Hotlist &hotlist, const QueueKey &key) noexcept
{
	const QueueHash hashed = queue_hash(key);

	hotlist.locks->exclusive(directory_lock(hotlist, hashed.directory));
	for (std::uint32_t link = queue_head(hotlist, hashed); link != 0;)
	{
		const Ring &ring = ring_at(hotlist, link - 1);
		const std::uint32_t next = ring.queue_link;

		if (ring.key.queue == key)
			ring_forget(hotlist, hashed, {link - 1, ring.id.load(memory_order_relaxed)});
		link = next;
	}
	hotlist.locks->release(directory_lock(hotlist, hashed.directory));
}

std::uint32_t
forget_install(const Hotlist &hotlist, std::uint32_t database, std::uint32_t install_id) noexcept
{
	std::uint32_t count = 0;

	for_each_ring(hotlist, [&](const RingKey &key, RingRef ring) {
		if (is_of(key, database, install_id) && forget(hotlist, key, ring))
			count++;
	});
	return count;
}

std::uint32_t
sweep(const Hotlist &hotlist, Micros now) noexcept
{
	PoolStatistics pool;

	pool_statistics(hotlist, &pool);
	const bool roomy = 2 * pool.slots_used < pool.slots && 2 * pool.rings_used < pool.rings;
	const Micros last = hotlist.pool->last_sweep.exchange(now, memory_order_acq_rel);
	std::uint32_t count = 0;

	for_each_ring(hotlist, [&](const RingKey &key, RingRef ring) {
		const std::uint32_t i = ring.index;
		const bool holds = ring_total(hotlist, i, &Lane::ready) + ring_total(hotlist, i, &Lane::parked) > 0;
		/* an unused ring slows every mark, but forgetting it costs the next pop a walk */
		if (ring_at(hotlist, i).asked.exchange(0, memory_order_relaxed) == 0 &&
			ring_at(hotlist, i).last_served.load(memory_order_relaxed) < last && !(holds && roomy) &&
			ring_total(hotlist, i, &Lane::checked_out) == 0 && forget(hotlist, key, ring))
			count++;
	});
	for (std::uint32_t s = 0; s < hotlist.pool->shards; s++)
	{
		const Area area = area_of(hotlist, s);
		bool more = area.shard->garbage.load(memory_order_relaxed) > 0;

		/* at most one pass over the shard */
		for (std::uint32_t looked = 0; more && looked < area.slot_count; looked += steps_to_reclaim)
		{
			int steps = 0;

			lock_shard(hotlist, area);
			more = slots_reclaim(hotlist, area, &steps);
			unlock_shard(hotlist, area);
		}
	}
	return count;
}

} // namespace queen::core::hotlist
