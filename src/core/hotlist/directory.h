/*
 * directory.h: access to rings. Private to this folder.
 */
#ifndef QUEEN_CORE_HOTLIST_DIRECTORY_H
#define QUEEN_CORE_HOTLIST_DIRECTORY_H

#include "core/hotlist/layout.h"

namespace queen::core::hotlist
{

/* Does the key belong to this database and these tables (0: any)? */
inline bool
is_of(const RingKey &key, std::uint32_t database, std::uint32_t install_id) noexcept
{
	return key.queue.database == database && (install_id == 0 || key.queue.install_id == install_id);
}

/* Resolve a reference; null if the ring is gone. Takes no lock, so the ring may be forgotten at any time. */
inline Ring *
ring_of(const Hotlist &hotlist, RingRef ring) noexcept
{
	if (!names_a_place(hotlist, ring))
		return nullptr;

	Ring &there = ring_at(hotlist, ring.index);
	return there.id.load(memory_order_acquire) == ring.id ? &there : nullptr;
}

/*
 * Like ring_of, but the ring cannot be forgotten until ring_unpin. Needed for writes that the next ring in the same
 * place must not inherit. Holds the first shard's lock, shared, unless it returns null.
 */
Ring *ring_pin(const Hotlist &hotlist, RingRef ring) noexcept;
void ring_unpin(const Hotlist &hotlist) noexcept;

/* Sum a counter over a ring's lanes, without a lock. */
template <typename T>
inline T
ring_total(const Hotlist &hotlist, std::uint32_t index, std::atomic<T> Lane::*count) noexcept
{
	T total = 0;

	for (std::uint32_t s = 0; s < hotlist.pool->shards; s++)
		total += (lane_at(hotlist, index, s).*count).load(memory_order_relaxed);
	return total;
}

/* Call visit(key, reference) for every ring, with no lock held. */
template <typename Visit>
inline void
for_each_ring(const Hotlist &hotlist, Visit visit) noexcept
{
	const std::uint32_t places = ring_places(hotlist);
	RingKey key{};
	RingRef ring;

	for (std::uint32_t i = 0; i < places; i++)
		if (ring_key(hotlist, i, &key, &ring))
			visit(key, ring);
}

/* Zero the statistics that are kept in the ring itself, not in its lanes. */
void ring_reset_counters(Ring &ring) noexcept;

/* The head of a ring's hash chain. The caller holds the directory lock. */
std::uint32_t &ring_head(const Hotlist &hotlist, const QueueHash &hashed, std::int64_t group_id) noexcept;

/* Find a ring by key. The caller holds the directory lock. */
bool ring_look_up(const Hotlist &hotlist, const QueueHash &hashed, const RingKey &key, RingRef *ring) noexcept;

/* Forget an existing ring. The caller holds the directory lock exclusively. */
void ring_forget(const Hotlist &hotlist, const QueueHash &hashed, RingRef ring) noexcept;

} // namespace queen::core::hotlist

#endif
