/*
 * layout.h: the pool's data structures and their accessors. Private to this folder.
 *
 * Everything is addressed relative to the start of the pool. For slots and heap nodes, index 0 means "none". Rings are
 * numbered from 0, because callers index their waiters by ring, so links to rings store index + 1.
 *
 * The shard lock protects the non-atomic fields of Slot, SlotLinks, HeapNode, Shard and Lane. The directory lock
 * protects a Ring's key and links. The key may also be read under a shard lock while that shard's lane has the ring's
 * id, because the lanes are closed before a ring's place is reused.
 */
#ifndef QUEEN_CORE_HOTLIST_LAYOUT_H
#define QUEEN_CORE_HOTLIST_LAYOUT_H

#include <atomic>

#include "core/hotlist/hotlist.h"

namespace queen::core::hotlist
{

using std::memory_order_acq_rel;
using std::memory_order_acquire;
using std::memory_order_relaxed;
using std::memory_order_release;

using Counter = std::atomic<std::uint64_t>;
using Count = std::atomic<std::uint32_t>;
using Time = std::atomic<Micros>;
static_assert(Counter::is_always_lock_free && Count::is_always_lock_free && Time::is_always_lock_free);
static_assert(sizeof(Counter) == 8 && sizeof(Count) == 4 && sizeof(Time) == 8);

inline constexpr std::size_t line = 64;
inline constexpr std::uint32_t max_shards = 64;
inline constexpr std::uint32_t directories = 16;

/* A ring's id has its index in the low bits, and a serial number above them. */
inline constexpr int ring_index_bits = 20;
inline constexpr std::uint32_t max_rings = 1U << ring_index_bits;

/* A link has a slot number in the low bits and a hash tag above, which rules out most slots without reading them. */
inline constexpr int tag_shift = 24;
inline constexpr std::uint32_t max_slots = 1U << tag_shift;
inline constexpr std::uint32_t slot_bits = max_slots - 1;

enum class State : std::uint8_t
{
	free,
	ready,
	parked,
	checked_out,
};

/* A candidate. */
struct alignas(line) Slot
{
	std::uint64_t ring_id;
	std::int64_t partition_id;
	std::uint64_t epoch;
	std::uint32_t messages; /* marked, and not known to be consumed */
	State state;
	bool drained;		 /* the claim that leased it saw nothing after its batch */
	bool under_lease;	 /* parked: waiting for a lease to end */
	bool behind_push;	 /* parked: waiting for a push to end */
	bool again;			 /* checked out: a lock or lease that the claim may have hit was released */
	bool retry;			 /* whenever it is ready, it is among the lane's retries */
	std::uint32_t next;	 /* in the ready list, the retries or the free list */
	Micros ready_since;	 /* ready, checked out: when it became ready */
	std::uint64_t token; /* checked out: its token; under a lease: the lease number, 0 if unknown */
	Owner owner;
};
static_assert(sizeof(Slot) == line);

/*
 * A hash bucket fills one cache line, so that a lookup usually reads no other. In a full shard, buckets average
 * slots_of_bucket entries, and a thirtieth of the slots overflow into chains that start at the last link.
 */
struct alignas(line) Bucket
{
	static constexpr std::uint32_t size = 15;

	std::uint32_t links[size + 1]; /* 0: none */
};
static_assert(sizeof(Bucket) == line);
inline constexpr std::uint32_t slots_of_bucket = 12;

/* Separate from Slot, because one heap operation updates many of these. */
struct SlotLinks
{
	std::uint32_t chain; /* next link in the bucket's overflow chain */
	std::uint32_t node;	 /* parked: its heap node */
};

struct HeapNode
{
	Micros deadline;
	std::uint32_t slot;
	std::uint32_t pad_;
};
static_assert(sizeof(HeapNode) == 16);

struct Shard
{
	alignas(line) Time earliest; /* the wheel's first deadline; read without the lock */

	alignas(line) std::uint32_t free_slots; /* head of the free list */
	std::uint32_t high;						/* slots below were handed out at least once */
	std::uint32_t hand;						/* where the last search for garbage ended */
	std::uint32_t heap_size;
	Count garbage; /* slots of forgotten rings */
	Count used;	   /* slots that are not free, garbage too */
};

/* A ring's part of a shard. Its counters are written under the shard lock and read without it. */
struct alignas(line) Lane
{
	std::uint64_t ring_id;	  /* 0: none */
	std::uint64_t last_epoch; /* source of epochs and tokens; not reset for a new ring */
	std::uint32_t head;		  /* of the ready list */
	std::uint32_t tail;
	Count last_retry; /* the retries form a circle, because the line has no room for their head */
	Count ready;	  /* in both lists */
	Count parked;
	Count checked_out;
	Counter marks;
	Counter takes;
	Counter clears;
};
static_assert(sizeof(Lane) == line);

/*
 * A ring owes a walk while owed > paid, where `paid` is the value of `owed` when the last complete walk began. Both
 * only increase, even when the place is reused. So a walk that ends late cannot pay a debt that it did not see.
 */
struct Ring
{
	/* hardly ever written */
	alignas(line) Counter id; /* 0: none */
	RingKey key;
	Time delay;
	Time window;
	Count batch;
	std::uint32_t queue_link; /* chains of the directory: index + 1 */
	std::uint32_t ring_link;

	alignas(line) Counter owed;
	Counter paid;
	Counter walker; /* owner of the running walk; 0: none */
	Time last_served;
	Count asked; /* ready_count, which has no clock, was called since the last sweep */
	Count cursor;
	Counter gate; /* see ready_count */
	/* an unfinished walk's position (a partition id; 0: none), and owed + dropped when it began */
	Time reached;
	Counter reached_for;

	alignas(line) Counter dropped; /* candidates that did not fit */
	Counter restored;			   /* `dropped` when the last complete walk began */
	Time resume_at;
	Time floor_from; /* the reseed interval runs from here */
	Time last_reseed;
	Time last_reseed_took;
	Counter reseeds;
	Counter reseed_rows;

	alignas(line) Counter verdicts[verdict_count];
	Counter requeues;
	Counter conflicts;
	Counter reseed_repairs;
	Counter dropped_before; /* `dropped` when the statistics were reset */
	Count next_free;		/* place, index + 1 */
	Count retry_turns;		/* calls that have found retries ready */
};

struct Pool
{
	std::uint64_t magic;
	std::uint64_t size;
	std::uint32_t lock_size;
	std::uint32_t shards;
	std::uint32_t window_batch;
	std::uint32_t rings;
	std::uint32_t directory_buckets; /* of each directory; a power of two */
	std::uint32_t slots;			 /* per shard, including the unused slot 0 */
	/* offsets from the pool */
	std::uint64_t locks, queue_heads, ring_heads, ring_places, lanes, first_shard;
	/* offsets from a shard */
	std::uint64_t shard_size, buckets, links, heap, slot_places; /* buckets end where links begin */

	alignas(line) Counter last_ring; /* the last serial number assigned */
	Counter free_rings;				 /* stack top: index + 1, with a change count above it against ABA */
	Count rings_high;				 /* places below were used at least once */
	Count rings_used;
	Count eviction_hand;
	Time last_sweep;
	Counter evicted_rings;
	Counter refused_rings;
	Counter refused_slots;
};

template <typename T>
inline T *
at(const Pool *pool, std::uint64_t offset) noexcept
{
	return reinterpret_cast<T *>(reinterpret_cast<std::uintptr_t>(pool) + offset);
}

inline Ring &
ring_at(const Hotlist &hotlist, std::uint32_t index) noexcept
{
	return at<Ring>(hotlist.pool, hotlist.pool->ring_places)[index];
}

inline Lane &
lane_at(const Hotlist &hotlist, std::uint32_t ring_index, std::uint32_t shard) noexcept
{
	const Pool *pool = hotlist.pool;

	return at<Lane>(pool, pool->lanes)[std::size_t{ring_index} * pool->shards + shard];
}

inline std::uint32_t
ring_index(std::uint64_t ring_id) noexcept
{
	return static_cast<std::uint32_t>(ring_id) & (max_rings - 1);
}

/* Is the reference well-formed and in range? */
inline bool
names_a_place(const Hotlist &hotlist, RingRef ring) noexcept
{
	return ring.id != 0 && ring.index == ring_index(ring.id) && ring.index < hotlist.pool->rings;
}

/* A shard's parts. */
struct Area
{
	Shard *shard;
	Bucket *buckets;
	SlotLinks *links;
	HeapNode *heap; /* 1 is the top */
	Slot *slots;
	std::uint32_t slot_count;
	std::uint32_t bucket_count;
	std::uint32_t number;
};

inline Area
area_of(const Hotlist &hotlist, std::uint32_t shard) noexcept
{
	const Pool *pool = hotlist.pool;
	const std::uint64_t base = pool->first_shard + shard * pool->shard_size;

	return {at<Shard>(pool, base),
			at<Bucket>(pool, base + pool->buckets),
			at<SlotLinks>(pool, base + pool->links),
			at<HeapNode>(pool, base + pool->heap),
			at<Slot>(pool, base + pool->slot_places),
			pool->slots,
			static_cast<std::uint32_t>((pool->links - pool->buckets) / sizeof(Bucket)),
			shard};
}

/* ---- locks: directories first, then shards ---- */

inline void *
directory_lock(const Hotlist &hotlist, std::uint32_t directory) noexcept
{
	return at<void>(hotlist.pool, hotlist.pool->locks + std::uint64_t{directory} * hotlist.pool->lock_size);
}

inline void *
shard_lock(const Hotlist &hotlist, std::uint32_t shard) noexcept
{
	return directory_lock(hotlist, directories + shard);
}

inline void
lock_shard(const Hotlist &hotlist, const Area &area) noexcept
{
	hotlist.locks->exclusive(shard_lock(hotlist, area.number));
}

inline void
lock_shard_shared(const Hotlist &hotlist, const Area &area) noexcept
{
	hotlist.locks->shared(shard_lock(hotlist, area.number));
}

inline void
unlock_shard(const Hotlist &hotlist, const Area &area) noexcept
{
	hotlist.locks->release(shard_lock(hotlist, area.number));
}

/* ---- utilities ---- */

inline std::uint64_t
mix(std::uint64_t value) noexcept
{
	value ^= value >> 32;
	value *= 0xd6e8feb86659fd93;
	value ^= value >> 32;
	value *= 0xd6e8feb86659fd93;
	return value ^ value >> 32;
}

/* Map the high half of a hash to [0, range). */
inline std::uint32_t
scale(std::uint64_t hash, std::uint32_t range) noexcept
{
	return static_cast<std::uint32_t>((hash >> 32) * range >> 32);
}

/* Selects the shard and, combined with a ring's id, the bucket. */
inline std::uint64_t
partition_hash(std::int64_t partition_id) noexcept
{
	return mix(static_cast<std::uint64_t>(partition_id) + 0x9e3779b97f4a7c15);
}

inline std::uint32_t
shard_of(const Hotlist &hotlist, std::uint64_t hash) noexcept
{
	return scale(hash, hotlist.pool->shards);
}

inline Micros
later(Micros now, Micros by) noexcept
{
	Micros sum = 0;

	return __builtin_add_overflow(now, by, &sum) ? (by > 0 ? never - 1 : INT64_MIN) : sum == never ? never - 1 : sum;
}

/* Add to a counter that is written only under a lock. */
template <typename T>
inline void
bump(std::atomic<T> &counter, T by) noexcept
{
	counter.store(static_cast<T>(counter.load(memory_order_relaxed) + by), memory_order_relaxed);
}

/* Add to a counter that has concurrent writers. */
inline void
add(Counter &counter, std::uint64_t by) noexcept
{
	counter.fetch_add(by, memory_order_relaxed);
}

inline void
raise_to(Counter &counter, std::uint64_t value) noexcept
{
	std::uint64_t now = counter.load(memory_order_relaxed);

	while (now < value && !counter.compare_exchange_weak(now, value, memory_order_acq_rel, memory_order_relaxed))
	{
	}
}

/* The queue's directory, and its chain there. */
struct QueueHash
{
	std::uint32_t directory;
	std::uint64_t hash;
};

inline QueueHash
queue_hash(const QueueKey &key) noexcept
{
	const std::uint64_t hash =
		mix(mix(std::uint64_t{key.database} << 32 | key.install_id) ^ static_cast<std::uint64_t>(key.queue_id));

	return {static_cast<std::uint32_t>(hash) % directories, hash};
}

/* The head of the hash chain that contains a queue's rings. The caller holds the directory lock. */
inline std::uint32_t &
queue_head(const Hotlist &hotlist, const QueueHash &hashed) noexcept
{
	const Pool *pool = hotlist.pool;

	return at<std::uint32_t>(
		pool,
		pool->queue_heads)[hashed.directory * pool->directory_buckets + (hashed.hash >> 32) % pool->directory_buckets];
}

} // namespace queen::core::hotlist

#endif
