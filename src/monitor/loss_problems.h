/*
 * loss_problems.h: the rows of queen.list_problems for groups whose unread messages retention has deleted.
 */
#ifndef QUEEN_MONITOR_LOSS_PROBLEMS_H
#define QUEEN_MONITOR_LOSS_PROBLEMS_H

#include "monitor/problem.h"

namespace queen
{

/* The arguments are those of queue_problems_find. Raises. */
void loss_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, int64 queue_id,
						LocalArray<Problem> *problems);

} // namespace queen

#endif
