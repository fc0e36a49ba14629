/*
 * flow_problems.h: the rows of queen.list_problems for jobs that wait for dead ones.
 */
#ifndef QUEEN_MONITOR_FLOW_PROBLEMS_H
#define QUEEN_MONITOR_FLOW_PROBLEMS_H

#include "monitor/problem.h"

namespace queen
{

/* The arguments are those of queue_problems_find. Raises. */
void flow_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, int64 queue_id,
						LocalArray<Problem> *problems);

} // namespace queen

#endif
