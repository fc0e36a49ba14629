/*
 * database_problems.h: problems that come from the database around the queues: publications, and timers that cannot fire.
 */
#ifndef QUEEN_MONITOR_DATABASE_PROBLEMS_H
#define QUEEN_MONITOR_DATABASE_PROBLEMS_H

#include "monitor/problem.h"

namespace queen
{

/* Only a caller that sees all tenants may see errors, which can name their queues. Raises. */
void database_problems_find(LocalArray<Problem> *problems, bool sees_errors);

} // namespace queen

#endif
