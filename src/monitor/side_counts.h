/*
 * side_counts.h: how many dead letters and timers each queue has.
 */
#ifndef QUEEN_MONITOR_SIDE_COUNTS_H
#define QUEEN_MONITOR_SIDE_COUNTS_H

#include "monitor/collection.h"

namespace queen
{

/* One bounded step of the first count, before which nothing is known. Returns whether more steps follow. Raises. */
bool side_counts_step();

/*
 * Continue counting, and fill in the last complete counts. Unless `whole` is set, the work is bounded: a small table
 * is counted in each collection, and a large one over several. Raises.
 */
void side_counts_collect(Collection *collection, Snapshot snapshot, bool whole);

/* Free the memory. Never raises. */
void side_counts_forget();

} // namespace queen

#endif
