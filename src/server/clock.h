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

/* Of this process, in microseconds. */
inline int64
processor_time()
{
	PGRUsage usage;

	pg_rusage_init(&usage);
	return (int64) (usage.ru.ru_utime.tv_sec + usage.ru.ru_stime.tv_sec) * USECS_PER_SEC + usage.ru.ru_utime.tv_usec +
		   usage.ru.ru_stime.tv_usec;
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

/* Notices when the wall clock is set, or runs on while this one does not, as in a suspended machine. */
struct ClockWatch
{
	int64 offset; /* between the clocks, at the last step; 0: never read */

	/* By how much it was set forward since the last step was reported. Less than a second counts as 0. */
	int64
	step()
	{
		const int64 before = monotonic_now();
		const int64 now = GetCurrentTimestamp() - before;
		const int64 moved = offset != 0 ? now - offset : 0;

		/* the process may have been stopped between the two readings */
		if (monotonic_now() - before >= USECS_PER_SEC / 2 ||
			(offset != 0 && moved > -USECS_PER_SEC && moved < USECS_PER_SEC))
			return 0;
		offset = now;
		return moved;
	}
};

} // namespace queen

#endif
