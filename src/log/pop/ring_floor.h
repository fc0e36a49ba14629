/*
 * ring_floor.h: the keeper's walks for rings that have had none for queen.hotlist_reseed_interval.
 */
#ifndef QUEEN_LOG_POP_RING_FLOOR_H
#define QUEEN_LOG_POP_RING_FLOOR_H

#include "server/pg.h"

namespace queen
{

/*
 * Walk for the most overdue rings, if any. Returns the microseconds until the next call. After walks that is at least a
 * hundred times their duration, so that they use at most a hundredth of a core however many rings there are.
 */
int64 ring_floor_step();

} // namespace queen

#endif
