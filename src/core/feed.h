/*
 * feed.h: which partitions have changed: a ring of fixed size with many writers, and readers with their own positions.
 *
 * Positions count all changes and never wrap. A reader that falls behind by more than the capacity learns that it has
 * lost changes, and must read all partitions. The caller provides the memory, which processes may share, and holds a
 * lock: exclusive to append, at least shared to read. Nothing here waits.
 */
#ifndef QUEEN_CORE_FEED_H
#define QUEEN_CORE_FEED_H

#include <atomic>

#include "core/types.h"

namespace queen::core
{

struct Change
{
	/* the database's oid, and an oid that identifies this installation of the extension's tables */
	std::uint32_t database;
	std::uint32_t install_id;
	std::int64_t queue_id;
	std::int64_t partition_id; /* 0: many, or unknown */
	std::int64_t newest = 0; /* no message of the change has a later time; in a feed, none of earlier changes either */

	bool operator==(const Change &) const = default;
};

struct Feed
{
	std::atomic<std::uint64_t> end; /* the position after the newest change */
	std::uint32_t capacity;			/* a power of two */
};
static_assert(std::atomic<std::uint64_t>::is_always_lock_free);

/* The size in bytes of a feed. The capacity is a power of two. */
std::size_t feed_size(std::uint32_t capacity) noexcept;

/* Create a feed in feed_size bytes, aligned to 8, that no other process uses yet. */
Feed *feed_lay_out(void *memory, std::uint32_t capacity) noexcept;

/* The first position of a reader that is about to read all partitions. Needs no lock: later changes come after it. */
inline std::uint64_t
feed_end(const Feed &feed) noexcept
{
	return feed.end.load(std::memory_order_acquire);
}

/* Takes one step for each change. */
void feed_append(Feed &feed, std::span<const Change> changes) noexcept;

/* A time that no message of the changes before a position exceeds, even if they have been overwritten. */
std::int64_t feed_newest_before(const Feed &feed, std::uint64_t position) noexcept;

struct FeedRead
{
	std::uint32_t count; /* changes in out */
	bool overrun;		 /* changes were lost; the position is now at the end */
};

/* One read scans at most this many changes, including those of other databases. */
inline constexpr std::uint32_t feed_max_scanned = 1024;

/* Read the changes of one database's tables, and advance the position past all that were scanned. */
FeedRead feed_read(const Feed &feed, std::uint32_t database, std::uint32_t install_id, std::uint64_t &position,
				   std::span<Change> out) noexcept;

} // namespace queen::core

#endif
