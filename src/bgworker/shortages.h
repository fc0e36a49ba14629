/*
 * shortages.h: the areas of shared memory that have run short, and the setting to raise for each.
 */
#ifndef QUEEN_BGWORKER_SHORTAGES_H
#define QUEEN_BGWORKER_SHORTAGES_H

#include "bgworker/status.h"
#include "monitor/problem.h"

namespace queen
{

/* What to do if queues or groups are left out of the statistics. */
const char *shortage_state_hint();

/* Add the row of queen.status() on consumers that do not fit. Raises. */
void shortages_put_status(StatusItems *items);

/* Add the same as problems, and those of the hot-list and the partition cache. Raises. */
void shortages_add_problems(LocalArray<Problem> *problems);

} // namespace queen

#endif
