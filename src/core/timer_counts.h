/*
 * timer_counts.h: the outcomes and lateness of each queue's timers, in a set-associative table of fixed size.
 *
 * The caller provides the memory, which processes may share, and holds a lock around each call.
 */
#ifndef QUEEN_CORE_TIMER_COUNTS_H
#define QUEEN_CORE_TIMER_COUNTS_H

#include <cstdint>
#include <span>

#include "core/types.h"

namespace queen::core
{

/*
 * Times in microseconds, with four buckets for each doubling, so a quantile is at most a quarter too high. The last
 * bucket takes everything above about a day and a half.
 */
inline constexpr std::uint32_t time_buckets = 144;

struct TimeHistogram
{
	std::uint32_t counts[time_buckets];
};

/* The bucket of a time, and the longest time of a bucket. */
std::uint32_t time_bucket(std::uint64_t microseconds) noexcept;
std::uint64_t time_bucket_end(std::uint32_t bucket) noexcept;

void time_histogram_add(TimeHistogram *histogram, std::uint64_t microseconds) noexcept;

/* The time that this fraction (0 to 1) of the values does not exceed; 0 if there are none. */
std::uint64_t time_histogram_quantile(const TimeHistogram &histogram, double fraction) noexcept;

inline constexpr std::uint32_t max_queue_name = 255;

/* A queue by name, because it need not exist. The bytes after the name are 0. */
struct TimerQueue
{
	std::uint32_t database; /* 0: a free slot */
	std::uint32_t install_id;
	Uuid tenant;
	std::uint8_t size;
	char name[max_queue_name];
};

struct TimerCounts
{
	TimerQueue queue;
	std::uint64_t used; /* the table's clock at the last use */
	std::int64_t since; /* set by the caller; 0 in a new slot */
	std::uint64_t fired;
	std::uint64_t failed; /* attempts */
	std::uint64_t dead;
	std::uint64_t dropped;
	std::uint64_t longest; /* of lateness */
	TimeHistogram lateness;
};

/* The slots in a set. A queue's hash chooses the set. */
inline constexpr std::uint32_t timer_ways = 8;

struct TimerCountsTable
{
	std::span<TimerCounts> slots; /* a multiple of timer_ways */
	std::uint64_t *clock;
	std::uint64_t *evicted; /* queues that lost their slot to another */
};

/* A queue's counts. A new queue takes a free slot of its set, or else the least recently used one. */
TimerCounts *timer_counts_of(const TimerCountsTable &table, const TimerQueue &queue) noexcept;

/* Free the slots of a database, or for 0 all slots. */
void timer_counts_forget(const TimerCountsTable &table, std::uint32_t database) noexcept;

} // namespace queen::core

#endif
