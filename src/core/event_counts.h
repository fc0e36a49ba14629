/*
 * event_counts.h: event counters of queues and consumer groups, in a hash table of fixed size.
 *
 * The caller provides the memory, which processes may share, and holds a lock on the table: shared where a comment says
 * so, exclusive otherwise. Adding to an object that has a slot is the only concurrent write.
 */
#ifndef QUEEN_CORE_EVENT_COUNTS_H
#define QUEEN_CORE_EVENT_COUNTS_H

#include <compare>
#include <cstddef>
#include <cstdint>

namespace queen::core
{

enum class EventScope : std::uint32_t
{
	log,   /* a log queue; id 0 */
	group, /* a consumer group; id is its group_id */
	work,  /* one priority of a work queue; id is the priority */
};

/* What a set of counters belongs to. */
struct EventObject
{
	std::uint32_t database; /* 0: a free slot */
	std::uint32_t install_id;
	EventScope scope;
	std::int64_t queue_id;
	std::int64_t id;

	/* NOLINTNEXTLINE(modernize-use-nullptr): clang-tidy 14 mistakes the generated comparison with 0 */
	auto operator<=>(const EventObject &) const = default;
};

/* What can happen to a message. */
enum class Event : std::uint32_t
{
	added, /* pushed, enqueued */
	delivered,
	completed, /* acknowledged without an error */
	failed,	   /* rejected; a job also if it has timed out or was rolled back */
	dead,
	bytes,		 /* of the added messages */
	redelivered, /* delivered, but not for the first time */
	rejected,	 /* its consumer has reported a failure */
	given_up,	 /* acknowledged with an error, after which its framework has discarded it */
	expired,
	discarded, /* expired, and left no dead letter */
	cancelled,
	cancelled_early, /* while it was delayed, so that it never counted as added */
	replaced,
	count,
};

inline constexpr std::uint32_t event_kinds = static_cast<std::uint32_t>(Event::count);

/* The history samples the first kinds, which are in the order of its columns. */
inline constexpr std::uint32_t sampled_kinds = static_cast<std::uint32_t>(Event::dead) + 1;

struct EventAmounts
{
	std::uint64_t of[event_kinds];
};

struct EventCounts
{
	EventObject object;
	std::int64_t since; /* by the caller's clock */
	EventAmounts amounts;
	std::uint32_t unsampled[sampled_kinds]; /* modulo 2^32; a reset does not change them */
};

/* Slots and their hash buckets. */
struct EventTable;

std::size_t event_table_size(std::uint32_t slots) noexcept;

/* Create a table in event_table_size bytes, aligned to 64, that no other process uses yet. */
EventTable *event_table_lay_out(void *memory, std::uint32_t slots) noexcept;

/* For choosing among several tables. */
std::uint32_t event_hash(const EventObject &object) noexcept;

/* Add to an object's counts. Returns false, and does nothing, if it has no slot. Shared lock. */
bool event_add_existing(EventTable &table, const EventObject &object, const EventAmounts &amounts,
						std::int64_t now) noexcept;

/*
 * The same for any object. A new one takes a free slot, or else evicts the least recently updated of the next few
 * objects. `since` is when a new object's counting began.
 */
void event_add(EventTable &table, const EventObject &object, const EventAmounts &amounts, std::int64_t now,
			   std::int64_t since) noexcept;

/* Add counts that were taken from another object, with their unsampled part. */
void event_restore(EventTable &table, const EventCounts &counts, std::int64_t now) noexcept;

/* What was unsampled when these counts were read no longer is. */
void event_mark_sampled(EventTable &table, const EventCounts &counts) noexcept;

/* Free an object's slot, and copy its counts to `taken` unless that is null. Returns false if it has no slot. */
bool event_take(EventTable &table, const EventObject &object, EventCounts *taken) noexcept;

/* Zero the counts of a queue and its groups, or for queue_id 0 those of all queues of a database's tables. */
void event_reset(EventTable &table, std::uint32_t database, std::uint32_t install_id, std::int64_t queue_id,
				 std::int64_t now) noexcept;

/* Free all slots of a database. */
void event_forget_database(EventTable &table, std::uint32_t database) noexcept;

/*
 * Read the next object of a database's tables and advance *at, which starts at 0. Returns false at the end. Shared
 * lock. No object is returned twice; one that is added or removed between calls may be missed.
 */
bool event_read(const EventTable &table, std::uint32_t database, std::uint32_t install_id, std::uint32_t *at,
				EventCounts *found) noexcept;

/* Read an object's counts. Returns false if it has no slot. Shared lock. */
bool event_find(const EventTable &table, const EventObject &object, EventCounts *found) noexcept;

struct EventTableState
{
	std::uint32_t slots;
	std::uint32_t used;
	std::uint64_t evicted;	   /* objects that lost their slot to another */
	std::int64_t last_evicted; /* 0: never */
};

/* Shared lock. */
EventTableState event_table_state(const EventTable &table) noexcept;

} // namespace queen::core

#endif
