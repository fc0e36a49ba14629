/*
 * clock_history.h: when the server's clock was last set.
 *
 * It is in shared memory, because a database may have no process at that time. Without preload, each process knows only
 * what it has seen itself. Raises only what logging raises.
 */
#ifndef QUEEN_SERVER_PROCESSES_CLOCK_HISTORY_H
#define QUEEN_SERVER_PROCESSES_CLOCK_HISTORY_H

#include "server/clock_steps.h"
#include "server/memory/shared_memory.h"

namespace queen
{

inline constexpr int64 clock_look_interval = 5 * USECS_PER_SEC;

/* After a smaller step, a row's deadline is trusted unless the row itself shows that it is wrong. */
inline constexpr int64 clock_large_step = 10 * USECS_PER_MINUTE;

/* The last step back, or the first look at the clock. */
struct ClockStep
{
	int64 noticed;			/* by the monotonic clock */
	TimestampTz earliest;	/* when it may have taken place, by the new clock */
	TimestampTz before;		/* the old clock's last reading; DT_NOBEGIN if that is unknown, or the step is small */
	TransactionId next_xid; /* later transactions know only the new clock */
};

struct ClockLook
{
	TimestampTz wall;
	int64 monotonic; /* 0: there was none */
	TransactionId next_xid;

	/* What the wall clock would show if it had not been set since. */
	TimestampTz
	undisturbed() const
	{
		return wall + (monotonic_now() - monotonic);
	}
};

struct ClockHistory
{
	ClockStep step;
	ClockLook last_look;
	ClockLook before_jump; /* the last look before a large step forward */
};

extern const SharedPart clock_history_shared_part;

/* Look at the clock. If it was set since the last look of any process, log that, and call for all keepers. */
ClockHistory clock_history_update();

/* The least age of an event. One from the future took place before the clock was set back. For the clean-up. */
int64 least_age(TimestampTz at, TimestampTz now);

/* Is an event certainly so old? If not, the keeper comes back when it is. */
bool has_outlived(TimestampTz at, int64 age, TimestampTz now);

} // namespace queen

#endif
