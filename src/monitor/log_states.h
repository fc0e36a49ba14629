/*
 * log_states.h: the state of log queues and their consumer groups.
 */
#ifndef QUEEN_MONITOR_LOG_STATES_H
#define QUEEN_MONITOR_LOG_STATES_H

#include "monitor/collection.h"

namespace queen
{

/* Note what has changed, before the snapshot. Returns the microseconds within which to call it again. Raises. */
int64 log_states_read();

/* One page of a walk over all partitions, if one is needed. Returns whether more pages follow. Raises. */
bool log_states_walk();

/* Fill in the gauges of log queues, and add their groups. Raises. */
void log_states_collect(Collection *collection, Snapshot snapshot);

/* Free what was cached for the next collection. Never raises. */
void log_states_forget();

} // namespace queen

#endif
