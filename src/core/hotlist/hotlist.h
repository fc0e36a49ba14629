/*
 * hotlist.h: tracks in memory which partitions may have work for a consumer group.
 *
 * The pool is a fixed-size piece of shared memory. It contains no pointers, so processes may map it at different
 * addresses. The caller supplies locks and time. No call allocates or fails, and calls wait only for locks that are
 * held for a bounded number of steps. If a candidate does not fit, its ring owes a walk. README.md defines these terms,
 * the states, the invariants and the lock order.
 *
 * The tables are authoritative. Listing a partition that has no work is harmless. Missing one that has work, while the
 * ring owes no walk, is a bug.
 */
#ifndef QUEEN_CORE_HOTLIST_HOTLIST_H
#define QUEEN_CORE_HOTLIST_HOTLIST_H

#include <cstddef>
#include <cstdint>
#include <span>

#include "core/hotlist/verdict.h"

namespace queen::core::hotlist
{

/* Microseconds on a monotonic clock that all processes share. */
using Micros = std::int64_t;

inline constexpr Micros never = INT64_MAX;

/* The longest wait for a lease, since the acknowledgement that would end the wait may have arrived before it. */
inline constexpr Micros lease_park_cap = 1'000'000;
/* When to retry after finding a locked cursor or an unfinished push, unless notified earlier. */
inline constexpr Micros locked_park = 250'000;
inline constexpr Micros behind_push_park = 250'000;
/* Added to deadlines. All clocks are on one host, so it only has to cover rounding. */
inline constexpr Micros pad = 10'000;

/* Limits the work per acquisition of a shard lock: marks applied, deadlines drained or slots examined. */
inline constexpr int steps_per_hold = 64;

/* The lock implementation. None of these may fail; `shared` may lock exclusively. */
struct LockCalls
{
	std::size_t size; /* of one lock, including padding; a multiple of 8 */
	void (*init)(void *lock) noexcept;
	void (*exclusive)(void *lock) noexcept;
	void (*shared)(void *lock) noexcept;
	void (*release)(void *lock) noexcept;
};

struct Pool;

/* A process's handle on the pool. */
struct Hotlist
{
	Pool *pool = nullptr;
	const LockCalls *locks = nullptr;
};

struct PoolOptions
{
	std::uint32_t shards = 8;		  /* 1 to 64 */
	std::uint32_t window_batch = 100; /* marked messages that end a window early, at least 1 */
};

/* Includes the OIDs of the database and the partitions table, so that recreating either yields new keys. */
struct QueueKey
{
	std::uint32_t database;
	std::uint32_t install_id;
	std::int64_t queue_id;

	friend bool operator==(const QueueKey &, const QueueKey &) noexcept = default;
};

struct RingKey
{
	QueueKey queue;
	std::int64_t group_id;

	friend bool operator==(const RingKey &, const RingKey &) noexcept = default;
};

/* Refers to a ring. Ids are never reused, so a reference that outlives its ring is harmless. */
struct RingRef
{
	std::uint32_t index = 0;
	std::uint64_t id = 0; /* 0: none */
};

/* The queue options that postpone delivery. */
struct Deferral
{
	Micros delay = 0;
	Micros window = 0;
	std::uint32_t batch = 0; /* marked messages that end a window early; 0: the pool's window_batch */
};

/* The holder of a check-out or walk. Only Alive interprets it, and Alive is called under a shard lock. */
struct Owner
{
	std::uint32_t process;
	std::uint32_t transaction;
};
using Alive = bool (*)(Owner owner) noexcept;

/* Called for each ring that has gained `ready` candidates. At most a directory lock is held, shared. */
struct Listener
{
	void (*became_ready)(void *arg, std::uint32_t ring_index, std::uint32_t ready) noexcept = nullptr;
	void *arg = nullptr;
};

struct Mark
{
	std::int64_t partition_id;
	std::uint32_t messages;
};

/* A candidate that is checked out. */
struct Taken
{
	std::int64_t partition_id;
	std::uint64_t epoch; /* of the slot, when it was taken */
	std::uint64_t token; /* of this check-out */
	Micros ready_since;
	std::uint32_t slot; /* set by take, to save check_in a lookup */
};

/* What a claim found. Each comment starts with the verdicts that its field applies to. */
struct Outcome
{
	Verdict verdict = Verdict::none;
	bool reached = false; /* none: tried and rolled back, so it loses its turn */
	/* empty, took: the snapshot is newer than the take, and the transaction has not changed the queue or group */
	bool may_clear = false;
	bool lease = false;				/* took: the messages are under a lease; otherwise they are completed */
	bool drained = false;			/* took: no message follows the batch */
	Micros until = 0;				/* took with lease, leased, deferred */
	std::uint64_t lease_number = 0; /* took with lease: identifies the lease to promote */
	std::uint32_t waiting = 0;		/* deferred by a window: how many messages the tables showed */
	bool retry = false; /* none, deferred: its next message has failed before, so it queues among the retries */
};

/* ---- the pool ---- */

/* The minimum size that lay_out accepts. */
std::size_t min_size(const LockCalls *locks, const PoolOptions *options) noexcept;

/* Initialize a pool in 64-byte aligned memory that is not in use yet. Returns false if it is too small. */
bool lay_out(void *memory, std::size_t size, const LockCalls *locks, const PoolOptions *options) noexcept;

/* How many rings a pool of this size can hold; 0 if it is too small. */
std::uint32_t ring_places_of(std::size_t size, const LockCalls *locks, const PoolOptions *options) noexcept;

/* Returns false if the pool was initialized by another version of this code, or for another lock size. */
bool attach(void *memory, const LockCalls *locks, Hotlist *hotlist) noexcept;

/* ---- rings ---- */

enum class Registered : std::uint8_t
{
	found,
	created, /* cold: it owes a walk */
	full,	 /* no free place and nothing to evict; counted as a fallback */
};

/*
 * Find or create the ring of a group, which must be committed. If the pool is full, evicts the least recently served
 * ring of a sample, but never one with check-outs.
 */
Registered ring_register(const Hotlist &hotlist, const RingKey &key, Micros now, RingRef *ring) noexcept;

bool ring_find(const Hotlist &hotlist, const RingKey &key, RingRef *ring) noexcept;

/* Does the ring still exist? */
bool ring_is(const Hotlist &hotlist, RingRef ring) noexcept;

/* Update the deferral. If it shrinks, the ring owes a walk, which will wake the parked candidates. */
void ring_defer(const Hotlist &hotlist, RingRef ring, const Deferral &deferral) noexcept;

/* Forget rings. References to them become invalid, and their slots are reclaimed lazily. */
void forget_ring(const Hotlist &hotlist, const RingKey &key) noexcept;
void forget_queue(const Hotlist &hotlist, const QueueKey &key) noexcept;
/* If tables is 0, forgets all rings of the database. Returns the number forgotten. */
std::uint32_t forget_install(const Hotlist &hotlist, std::uint32_t database, std::uint32_t install_id) noexcept;

/*
 * Forget the rings unused since the last sweep, and reclaim their slots. Rings with candidates are kept while the pool
 * is less than half full, and rings with check-outs always. Returns the number forgotten.
 */
std::uint32_t sweep(const Hotlist &hotlist, Micros now) noexcept;

/* ---- marks: a push has committed, work is pending again ---- */

/*
 * Tell every ring of the queue that these partitions have new messages. Returns the number of rings. If that is 0 the
 * listener is not called, but the caller must still wake the consumers that wait for a partition of the queue.
 */
std::uint32_t mark(const Hotlist &hotlist, const QueueKey &queue, std::span<const Mark> marks, Micros now,
				   const Listener &listener) noexcept;

/* Make a partition ready for one group after a nack, release or seek. Returns false if there is no ring. */
bool mark_ring(const Hotlist &hotlist, const RingKey &key, std::int64_t partition_id, Micros now,
			   const Listener &listener) noexcept;

/*
 * Report that a lease was fully acknowledged. A candidate parked under it becomes idle if nothing is left, and
 * otherwise ready. One parked under another lease becomes ready, since this lease says nothing about what that one
 * left.
 */
void promote(const Hotlist &hotlist, const RingKey &key, std::int64_t partition_id, std::uint64_t lease_number,
			 Micros now, const Listener &listener) noexcept;

/*
 * Report that a row lock was released. A parked candidate becomes ready, and a checked-out one will be ready after its
 * check-in. Creates no slot.
 */
void unpark(const Hotlist &hotlist, const RingKey &key, std::int64_t partition_id, Micros now,
			const Listener &listener) noexcept;

/* Unknown partitions may have work: make the rings owe a walk. */
void owe_ring(const Hotlist &hotlist, const RingKey &key, const Listener &listener) noexcept;
void owe_queue(const Hotlist &hotlist, const QueueKey &key, const Listener &listener) noexcept;
/* If tables is 0, applies to the whole database. */
void owe_install(const Hotlist &hotlist, std::uint32_t database, std::uint32_t install_id,
				 const Listener &listener) noexcept;

/* ---- serving ---- */

/*
 * Drain expired deadlines, then check out up to `most` candidates into `out`: shards in turn, oldest first in each.
 * Stops early, but not before the first candidate, once their marked messages add up to `want`. Takes either only
 * retries, or none of them.
 */
std::uint32_t take(const Hotlist &hotlist, RingRef ring, std::uint32_t most, std::uint64_t want, Micros now,
				   Owner owner, Taken *out, const Listener &listener, bool retries = false) noexcept;

/* Do the retries go first in this call? While any are ready, every second call is theirs. Takes no lock. */
bool retries_go_first(const Hotlist &hotlist, RingRef ring) noexcept;

/*
 * List ready candidates as the next takes of per_take each would get them, each shard's retries last.
 * Checks out and drains nothing.
 */
std::uint32_t candidates(const Hotlist &hotlist, RingRef ring, std::uint32_t most, Taken *out,
						 std::uint32_t per_take = UINT32_MAX) noexcept;

/* End a check-out, unless it has been reclaimed. Returns true if the candidate is ready again. */
bool check_in(const Hotlist &hotlist, RingRef ring, const Taken &taken, const Outcome &outcome, Micros now,
			  const Listener &listener) noexcept;

/* Keep a ring from being swept while consumers wait on it without taking anything. */
void ring_in_use(const Hotlist &hotlist, RingRef ring, Micros now) noexcept;

/* The number of ready candidates. Takes no lock; a full fence precedes the read. */
std::uint32_t ready_count(const Hotlist &hotlist, RingRef ring) noexcept;

/* Make due candidates of all rings ready, up to `most` per shard. Returns next_deadline(). */
Micros drain(const Hotlist &hotlist, std::uint32_t most, Micros now, const Listener &listener) noexcept;

/* The earliest deadline in any ring, or `never`. Takes no lock. */
Micros next_deadline(const Hotlist &hotlist) noexcept;

/* ---- reseeding: a walk over the tables ---- */

enum class Owes : std::uint8_t
{
	nothing,
	floor,		/* the last walk is older than the interval */
	walk,		/* the ring is cold, or may have missed work; it can be served meanwhile */
	incomplete, /* candidates did not fit: walk when the ring runs low */
	full,		/* a walk is needed but there is no room, so query the tables */
};

/* Does the ring owe a walk? An interval of 0 disables the floor (the periodic walk). */
Owes owes(const Hotlist &hotlist, RingRef ring, Micros now, Micros interval) noexcept;

/* When the periodic walk is due; `never` if it is disabled or the ring is gone. */
Micros floor_due(const Hotlist &hotlist, RingRef ring, Micros interval) noexcept;

/* True after twice the interval: the ring should then be walked even if it has ready candidates. */
bool overdue(const Hotlist &hotlist, RingRef ring, Micros now, Micros interval) noexcept;

/* A walk of one ring. */
struct Ticket
{
	RingRef ring;
	Owner owner;
	Micros began;
	std::uint64_t owed;		/* Ring::owed at the start; later debts stay unpaid */
	std::uint64_t dropped;	/* Ring::dropped at the start */
	std::int64_t resume_at; /* the partition id where the round starts; 0: the first */
	std::int64_t reached;	/* the id where an interrupted round continues; 0: walk all of it */
	bool settled;			/* the ring owed nothing, so a missing candidate was lost */
	bool ease;				/* the walk pays a debt, so its rows end every kind of wait */
	std::uint64_t rows;
};

/*
 * Begin a walk; take its snapshot afterwards. Returns false if the ring is gone or another walk is running. A walk
 * whose owner is gone is taken over.
 */
bool reseed_begin(const Hotlist &hotlist, RingRef ring, Micros now, Owner owner, Alive alive, Ticket *ticket) noexcept;

/* Does the ring hold the partition, whatever its state? Also true when the ring is gone. */
bool holds(const Hotlist &hotlist, RingRef ring, std::int64_t partition_id) noexcept;

enum class Reseeded : std::uint8_t
{
	held,	   /* already present; woken if parked, unless the queue defers */
	added,	   /* was missing */
	reclaimed, /* was checked out by an owner that is gone; now ready */
	full,	   /* no slot: the ring is incomplete */
	gone,	   /* the ring no longer exists */
};

/* The walk found the partition pending. */
Reseeded reseed_row(const Hotlist &hotlist, Ticket *ticket, std::int64_t partition_id, Micros now,
					Alive alive) noexcept;

/*
 * Record that all pending partitions up to the id `next` have been reported. If an error ends this walk, the next one
 * finishes the round from there, or starts a new round there if the ring has new debts.
 */
void reseed_reached(const Hotlist &hotlist, const Ticket &ticket, std::int64_t next) noexcept;

/*
 * End a walk.
 *   whole:   the walk came full circle to resume_at; otherwise the next one starts at stopped_at
 *   repairs: partitions twice found pending but missing, although the ring owed nothing
 */
void reseed_end(const Hotlist &hotlist, const Ticket &ticket, bool whole, std::int64_t stopped_at,
				std::uint64_t repairs, Micros now, const Listener &listener) noexcept;

/* ---- statistics ---- */

struct RingStatistics
{
	RingKey key;
	RingRef ring;
	std::uint64_t ready, parked, checked_out; /* candidates in each state, now */
	Micros oldest_ready;					  /* the earliest ready_since; 0 if nothing is ready */
	std::uint64_t marks, takes, clears, requeues, conflicts, dropped;
	std::uint64_t verdicts[verdict_count];
	std::uint64_t reseeds, reseed_rows, reseed_repairs;
	Micros last_reseed, last_reseed_took; /* 0: never */
	Micros last_served;
	Owes owes;
};

struct PoolStatistics
{
	std::uint64_t bytes, slots, slots_used, rings, rings_used;
	std::uint64_t evicted_rings, refused_rings, refused_slots;
	std::uint32_t shards;
};

std::uint32_t ring_places(const Hotlist &hotlist) noexcept;

/* How many candidates the pool can hold. */
std::uint64_t slot_places(const Hotlist &hotlist) noexcept;

/* Identify the ring at an index; false if there is none. Takes a shard lock, shared. */
bool ring_key(const Hotlist &hotlist, std::uint32_t index, RingKey *key, RingRef *ring) noexcept;

/* Like ring_key, with statistics. Locks each shard in turn to compute oldest_ready. */
bool ring_statistics(const Hotlist &hotlist, std::uint32_t index, RingStatistics *statistics) noexcept;
void pool_statistics(const Hotlist &hotlist, PoolStatistics *statistics) noexcept;
/* Reset the counters of the pool and of a database's rings (0: all databases). */
void reset_statistics(const Hotlist &hotlist, std::uint32_t database) noexcept;

} // namespace queen::core::hotlist

#endif
