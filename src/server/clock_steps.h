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

} // namespace queen

#endif
