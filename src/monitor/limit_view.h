/*
 * limit_view.h: which limits hold back the messages of a collection.
 */
#ifndef QUEEN_MONITOR_LIMIT_VIEW_H
#define QUEEN_MONITOR_LIMIT_VIEW_H

#include "monitor/collection.h"

namespace queen
{

/* Set Trend.at_limit where messages are late. It examines up to 1,000 keys of a queue. Raises. */
void limit_states_collect(Collection *collection);

} // namespace queen

#endif
