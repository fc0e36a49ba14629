/*
 * horizon.h: where a scan of redeliveries ends. See "Marks" in rows/README.md. Never raises.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_HORIZON_H
#define QUEEN_WORKQUEUE_TAKE_HORIZON_H

#include "workqueue/rows/scan_marks.h"

namespace queen
{

/*
 * How far a scan looks for the next message that will become visible; DT_NOEND: all the way. Under an old snapshot,
 * that way leads past the lease of every job that was finished early, which is too dear for each retry. So it is left
 * to the scan that starts at a horizon, and none does while retries keep coming.
 */
inline TimestampTz
horizon_of(const MarkedScan *marked, TimestampTz now)
{
	/* horizons are multiples of this, which is how a scan knows that it starts at one */
	constexpr int64 horizon_step = USECS_PER_SEC / 10;

	if (marked->key.index != MarkedIndex::in_flight || marked->from == core::mark_bottom ||
		marked->from % horizon_step == 0)
		return DT_NOEND;
	return (Max(now, marked->from) / horizon_step + 2) * horizon_step;
}

} // namespace queen

#endif
