/*
 * collector.h: collecting the state of all queues for the views. These are the keeper's calls.
 */
#ifndef QUEEN_MONITOR_COLLECTOR_H
#define QUEEN_MONITOR_COLLECTOR_H

#include "server/pg.h"

namespace queen
{

/*
 * Collect, in a transaction that has written nothing. Raises (QN004 for wrong counts), after recording the failure
 * unless is_expected says that it is none. If nothing can have changed, the last collection is only renewed.
 */
void collect(bool (*is_expected)(const ErrorData *error));

/*
 * One bounded step of the work that can be done between collections. Returns the microseconds until the next step; 0
 * means that it should come before a collection. Raises.
 */
int64 collect_ahead();

/* The microseconds until the next collection, or -1 for never. Raises if the extension does not exist. */
int64 collect_due();

} // namespace queen

#endif
