/*
 * durations.h: how long something takes: an exact histogram of all times, and percentiles of the recent ones.
 */
#ifndef QUEEN_CORE_DURATIONS_H
#define QUEEN_CORE_DURATIONS_H

#include <cstdint>
#include <iterator>

namespace queen::core
{

/* In microseconds, from 5 ms to 6 hours. They are few, because each becomes a series of every job type in Prometheus. */
inline constexpr std::int64_t duration_bounds[] = {5'000,		25'000,		   100'000,		   250'000,	   1'000'000,
												   2'500'000,	10'000'000,	   30'000'000,	   60'000'000, 300'000'000,
												   900'000'000, 3'600'000'000, 21'600'000'000, INT64_MAX};

/* A logarithm with four steps for each doubling, and the seconds in the middle of a step. */
std::size_t duration_step(std::int64_t microseconds) noexcept;
double duration_of_step(std::size_t step) noexcept;

/* All zero is empty. */
struct Durations
{
	std::uint64_t counts[std::size(duration_bounds)]; /* above the previous bound, and up to this one */
	double total;									  /* in seconds */

	/* Four steps for each doubling, from 64 microseconds to 25 days. All are halved when they weigh too much together. */
	std::uint16_t weights[144];
	std::uint32_t weight;

	void add(std::int64_t microseconds) noexcept;

	/* In seconds, of about the last 2,000 times, and within an eighth of one of them. Needs a weight. */
	double percentile(double fraction) const noexcept;
};

} // namespace queen::core

#endif
