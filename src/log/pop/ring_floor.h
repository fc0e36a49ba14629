/*
 * ring_floor.h: the keeper's walks for rings that have had none for queen.hotlist_reseed_interval.
 */
#ifndef QUEEN_LOG_POP_RING_FLOOR_H
#define QUEEN_LOG_POP_RING_FLOOR_H

#include "server/pg.h"

namespace queen
{

/*
 * Walk for the most overdue ring, if any. Returns the microseconds until the next call. After a walk that is a hundred
 * times its duration, so that walks use a hundredth of a core however many rings there are.
 */
int64 ring_floor_step();

} // namespace queen

#endif
