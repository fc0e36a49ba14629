/*
 * clock_steps.h: keeps consumers going after the server's clock was set back.
 */
#ifndef QUEEN_UPKEEP_CLOCK_STEPS_H
#define QUEEN_UPKEEP_CLOCK_STEPS_H

#include "server/pg.h"

namespace queen
{

/*
 * If the clock was set back since this process last looked, or it has never looked, bring forward the leases, retries
 * and starts of groups that are now too far away. One step; returns the microseconds until the next.
 */
int64 deadlines_follow_clock();

} // namespace queen

#endif
