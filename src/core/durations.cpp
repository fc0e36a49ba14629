/*
 * durations.cpp: see durations.h.
 */
#include "core/durations.h"

#include <algorithm>
#include <bit>

#include "core/assertion.h"

namespace queen::core
{

namespace
{

constexpr std::int64_t resolution = 16; /* microseconds */

/* More than 1, so that a rare time outlasts some halvings. */
constexpr std::uint32_t new_weight = 16;
constexpr std::uint32_t max_weight = 2048 * new_weight;

} // namespace

/* Like a floating-point number with a mantissa of two bits. */
std::size_t
duration_step(std::int64_t microseconds) noexcept
{
	const auto units = static_cast<std::uint64_t>(microseconds / resolution);
	const auto shift = static_cast<std::size_t>(std::bit_width(units >> 3));

	return shift * 4 + (units >> shift);
}

double
duration_of_step(std::size_t step) noexcept
{
	const std::size_t shift = step < 8 ? 0 : step / 4 - 1;

	return (static_cast<double>(step - shift * 4) + 0.5) * static_cast<double>(resolution << shift) / 1e6;
}

void
Durations::add(std::int64_t microseconds) noexcept
{
	std::size_t bucket = 0;

	/* the clock may have been set back */
	microseconds = std::max<std::int64_t>(microseconds, 0);
	while (microseconds > duration_bounds[bucket])
		bucket++;
	counts[bucket]++;
	total += static_cast<double>(microseconds) * 1e-6;
	if (weight >= max_weight)
	{
		weight = 0;
		for (std::uint16_t &one : weights)
			weight += one /= 2;
	}
	weights[std::min(duration_step(microseconds), std::size(weights) - 1)] += new_weight;
	weight += new_weight;
}

double
Durations::percentile(double fraction) const noexcept
{
	std::size_t step = 0;

	QUEEN_ASSERT(weight > 0 && fraction > 0 && fraction <= 1);
	for (std::uint32_t sum = weights[0]; sum < fraction * weight;)
		sum += weights[++step];
	return duration_of_step(step);
}

} // namespace queen::core
