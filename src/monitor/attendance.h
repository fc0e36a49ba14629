/*
 * attendance.h: how many consumers the queues and groups of a collection have now.
 */
#ifndef QUEEN_MONITOR_ATTENDANCE_H
#define QUEEN_MONITOR_ATTENDANCE_H

#include "monitor/collection.h"

namespace queen
{

/* Set the members `consumers`. Returns how many sessions may be missing from them. Raises for memory only. */
int attendance_count(Collection *collection);

} // namespace queen

#endif
