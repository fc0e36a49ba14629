/*
 * space_problems.h: a full disk, bloated tables, and dead rows that no vacuum removes.
 */
#ifndef QUEEN_MONITOR_SPACE_PROBLEMS_H
#define QUEEN_MONITOR_SPACE_PROBLEMS_H

#include "monitor/problem.h"

namespace queen
{

/* Raises, but waits for no lock. Finds nothing on a standby. */
void space_problems_find(LocalArray<Problem> *problems);

} // namespace queen

#endif
