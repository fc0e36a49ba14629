/*
 * trends.h: what only successive collections show: rates, when something last happened, and what has lasted.
 *
 * A collection continues the trends of the published one, so they survive a keeper, and queen.collect() continues them.
 */
#ifndef QUEEN_MONITOR_TRENDS_H
#define QUEEN_MONITOR_TRENDS_H

#include "monitor/collection.h"

namespace queen
{

/* Fill in each Trend, except at_limit. Needs the totals of the queues. Raises for memory only. */
void trends_collect(Collection *collection);

/* Has a published work queue, or group, had a delivery after that time, even after its collection? */
bool trend_has_delivery(const QueueState &queue, const GroupState *group, TimestampTz since);

} // namespace queen

#endif
