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

/* Has a published queue, or with a group that group, had such an event since its collection? */
bool trend_has_moved(const QueueState &queue, const GroupState *group, TrendEvent event);

} // namespace queen

#endif
