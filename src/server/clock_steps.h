/*
 * clock_steps.h: stored times of past events that lie in the future, because the clock was set back. Never raises.
 */
#ifndef QUEEN_SERVER_CLOCK_STEPS_H
#define QUEEN_SERVER_CLOCK_STEPS_H

#include "server/clock.h"

namespace queen
{

/* Smaller steps are simply waited out. */
inline constexpr int64 clock_tolerance = 10 * USECS_PER_SEC;

inline bool
is_from_future(TimestampTz at, TimestampTz now = GetCurrentTimestamp())
{
	return at > now + clock_tolerance;
}

/* By the monotonic clock, when this process last found the clock set back, or else first asked. */
inline int64
clock_steady_since()
{
	static constinit ClockWatch watch = {};
	static constinit int64 since = 0;

	if (watch.step() < 0 || since == 0)
		since = monotonic_now();
	return since;
}

/* The least age of an event. One from the future took place before the clock was set back. For the clean-up. */
inline int64
least_age(TimestampTz at, TimestampTz now)
{
	/* the caller may have read the clock long ago */
	return at > now && is_from_future(at) ? monotonic_now() - clock_steady_since() : now - at;
}

} // namespace queen

#endif
