/*
 * slots.h: a shard's slots, their state changes, the wheel, and notifications for the listener. Private to this folder.
 * The caller holds the shard lock unless noted otherwise.
 */
#ifndef QUEEN_CORE_HOTLIST_SLOTS_H
#define QUEEN_CORE_HOTLIST_SLOTS_H

#include "core/hotlist/layout.h"

namespace queen::core::hotlist
{

/* A search for garbage may use half of a lock hold's steps, which leaves the other half to its caller. */
inline constexpr int steps_to_reclaim = steps_per_hold / 2;

/* A slot's key, with its hash position. */
struct SlotKey
{
	std::uint64_t ring_id;
	std::int64_t partition_id;
	std::uint32_t bucket;
	std::uint32_t tag; /* shifted as in a link; never 0, so that it cannot match an empty link */
};

inline SlotKey
slot_key(const Area &area, std::uint64_t ring_id, std::int64_t partition_id, std::uint64_t hash) noexcept
{
	const std::uint64_t both = (hash ^ ring_id * 0xd1342543de82ef95) * 0x9e3779b97f4a7c15;

	const std::uint32_t tag = static_cast<std::uint32_t>(both >> 8) << tag_shift;

	return {ring_id, partition_id, scale(both, area.bucket_count), tag != 0 ? tag : max_slots};
}

/* Prefetching a bucket needs no lock. */
inline void
prefetch_bucket(const Area &area, const SlotKey &key) noexcept
{
	__builtin_prefetch(area.buckets + key.bucket, 1);
}

inline void
prefetch_slot(const Area &area, std::uint32_t slot) noexcept
{
	__builtin_prefetch(area.slots + slot, 1);
}

/*
 * A bitmap of the bucket's links that have this tag (0: that are empty), excluding the overflow link. Branch-free,
 * because a misprediction while the cache line is loading would discard the speculative loads after it.
 */
inline std::uint32_t
links_with(const Bucket &bucket, std::uint32_t tag) noexcept
{
	using Four [[gnu::vector_size(16)]] = std::uint32_t;
	Four found = {};

	for (std::uint32_t i = 0; i <= Bucket::size; i += 4)
	{
		Four links;

		__builtin_memcpy(&links, bucket.links + i, sizeof(links));
		found |= ((links & ~slot_bits) == tag) & (Four{1, 2, 4, 8} << i);
	}
	return (found[0] | found[1] | found[2] | found[3]) & ((1U << Bucket::size) - 1);
}

/* The slot of a key; 0: none. */
std::uint32_t slot_find(const Area &area, const SlotKey &key) noexcept;

/* How many slots a ring has in a shard. */
std::uint32_t slots_held(const Lane &lane) noexcept;

/*
 * How many more slots a ring may take in a shard. The last eighth is reserved for rings that hold less than an eighth
 * of what the others leave, so that one tenant's backlogs cannot crowd out everyone else.
 */
std::uint32_t slots_left(const Area &area, const Lane &lane) noexcept;

/* Create a slot with a new epoch and no state yet. Returns 0 if there is no room. May call slots_reclaim once. */
std::uint32_t slot_make(const Hotlist &hotlist, const Area &area, Lane &lane, const SlotKey &key, int *steps) noexcept;

/* Free a slot, which must not be in a ready list or the heap. */
void slot_free(const Area &area, std::uint32_t slot) noexcept;

/* Search up to steps_to_reclaim slots for garbage, counting them in *steps. Returns true if garbage remains. */
bool slots_reclaim(const Hotlist &hotlist, const Area &area, int *steps) noexcept;

/* Enter a state. to_ready_in_front inserts the slot ahead of those that became ready later. */
void to_ready(const Area &area, Lane &lane, std::uint32_t slot, Micros since) noexcept;
void to_ready_in_front(const Area &area, Lane &lane, std::uint32_t slot, Micros since) noexcept;
void to_parked(const Area &area, Lane &lane, std::uint32_t slot, Micros deadline) noexcept;

/* The head of the ready list, or of the retries; 0 if that is empty. */
inline std::uint32_t
first_ready(const Area &area, const Lane &lane, bool retries) noexcept
{
	const std::uint32_t last = lane.last_retry.load(memory_order_relaxed);

	return !retries ? lane.head : last != 0 ? area.slots[last].next : 0;
}

/* The ready slot after this one, or with 0 the first. The retries come last. */
std::uint32_t next_ready(const Area &area, const Lane &lane, std::uint32_t slot) noexcept;

/* Leave a state. from_ready removes the head of a list, which must not be empty. */
std::uint32_t from_ready(const Area &area, Lane &lane, bool retries) noexcept;
void from_parked(const Area &area, Lane &lane, std::uint32_t slot) noexcept;
void from_checked_out(Lane &lane) noexcept;

inline Micros
deadline_of(const Area &area, std::uint32_t slot) noexcept
{
	return area.heap[area.links[slot].node].deadline;
}

/* ---- the wheel ---- */

void wheel_put(const Area &area, std::uint32_t slot, Micros deadline) noexcept;
void wheel_remove(const Area &area, std::uint32_t slot) noexcept;

/* ---- notifications for the listener: collected under a shard lock, delivered after its release ---- */

struct News
{
	static constexpr std::uint32_t room = 2 * steps_per_hold;

	explicit News(const Listener &to) noexcept : listener(to)
	{
	}

	Listener listener;
	std::uint32_t count = 0;
	std::uint32_t ring[room]; /* both arrays have `count` entries */
	std::uint32_t ready[room];
};

/* Count one more ready candidate. */
void news_add(News *news, std::uint32_t ring_index) noexcept;

/* Call news_make_room before each hold of a shard lock, and news_tell after the last. Both may call the listener. */
void news_make_room(const Hotlist &hotlist, News *news) noexcept;
void news_tell(const Hotlist &hotlist, News *news) noexcept;

/* Make up to min(most, steps_per_hold) due slots ready, and return the steps used. Takes the shard lock itself. */
std::uint32_t drain_shard(const Hotlist &hotlist, const Area &area, std::uint32_t most, Micros now,
						  News *news) noexcept;

} // namespace queen::core::hotlist

#endif
