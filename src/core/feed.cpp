/*
 * feed.cpp: which partitions have changed. See feed.h.
 */
#include "core/feed.h"

#include <algorithm>

#include "core/assertion.h"

namespace queen::core
{

/* The ring follows the Feed in memory. */
static_assert(sizeof(Feed) % alignof(Change) == 0);

std::size_t
feed_size(std::uint32_t capacity) noexcept
{
	return sizeof(Feed) + sizeof(Change) * capacity;
}

Feed *
feed_lay_out(void *memory, std::uint32_t capacity) noexcept
{
	Feed *feed = static_cast<Feed *>(memory);

	QUEEN_ASSERT(capacity > 0 && (capacity & (capacity - 1)) == 0);
	feed->end.store(0, std::memory_order_relaxed);
	feed->capacity = capacity;
	return feed;
}

void
feed_append(Feed &feed, std::span<const Change> changes) noexcept
{
	Change *ring = reinterpret_cast<Change *>(&feed + 1);
	std::uint64_t end = feed.end.load(std::memory_order_relaxed);
	std::int64_t newest = feed_newest_before(feed, end);

	for (Change change : changes)
	{
		change.newest = newest = std::max(newest, change.newest);
		ring[end++ & (feed.capacity - 1)] = change;
	}
	feed.end.store(end, std::memory_order_release);
}

std::int64_t
feed_newest_before(const Feed &feed, std::uint64_t position) noexcept
{
	const Change *ring = reinterpret_cast<const Change *>(&feed + 1);
	const std::uint64_t end = feed_end(feed);
	const std::uint64_t oldest = end - std::min<std::uint64_t>(end, feed.capacity);

	QUEEN_ASSERT(position <= end);
	return position == 0 ? INT64_MIN : ring[std::max(position - 1, oldest) & (feed.capacity - 1)].newest;
}

FeedRead
feed_read(const Feed &feed, std::uint32_t database, std::uint32_t install_id, std::uint64_t &position,
		  std::span<Change> out) noexcept
{
	const Change *ring = reinterpret_cast<const Change *>(&feed + 1);
	const std::uint64_t end = feed_end(feed);
	FeedRead read = {0, false};

	/* a position beyond the end belongs to an earlier feed */
	if (position > end || end - position > feed.capacity)
	{
		position = end;
		read.overrun = true;
		return read;
	}
	for (std::uint32_t scanned = 0; position < end && scanned < feed_max_scanned && read.count < out.size(); scanned++)
	{
		const Change &change = ring[position++ & (feed.capacity - 1)];

		if (change.database == database && change.install_id == install_id)
			out[read.count++] = change;
	}
	return read;
}

} // namespace queen::core
