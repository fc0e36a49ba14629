/*
 * demand.h: how many deliveries of each work queue and group could begin, within their limits.
 */
#ifndef QUEEN_MONITOR_DEMAND_H
#define QUEEN_MONITOR_DEMAND_H

#include "monitor/collection.h"

namespace queen
{

/* Set the Demand of work queues from their totals, and cut that of groups to their limits. Raises. */
void demand_collect(Collection *collection);

} // namespace queen

#endif
