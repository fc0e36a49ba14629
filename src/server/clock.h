/*
 * clock.h: a clock in microseconds that never jumps, and is the same in all processes. Never raises.
 */
#ifndef QUEEN_SERVER_CLOCK_H
#define QUEEN_SERVER_CLOCK_H

#include "server/pg.h"

namespace queen
{

inline int64
monotonic_now()
{
	instr_time now;

	INSTR_TIME_SET_CURRENT(now);
	return (int64) INSTR_TIME_GET_MICROSEC(now);
}

/* What this clock will show at a time of the wall clock; PG_INT64_MAX, the core's "never", if that is out of reach. */
inline int64
monotonic_time(TimestampTz at)
{
	int64 in;

	if (TIMESTAMP_IS_NOEND(at) || pg_sub_s64_overflow(at, GetCurrentTimestamp(), &in) ||
		pg_add_s64_overflow(in, monotonic_now(), &in))
		return PG_INT64_MAX;
	return in;
}

} // namespace queen

#endif
