/*
 * type_problems.h: queues whose jobs fail, or are only ever postponed, by the figures of their types.
 */
#ifndef QUEEN_MONITOR_TYPE_PROBLEMS_H
#define QUEEN_MONITOR_TYPE_PROBLEMS_H

#include "monitor/problem.h"

namespace queen
{

/* Add those of the queues that the caller of fcinfo may see. A null tenant and a queue_id of 0 mean all. Raises. */
void type_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, int64 queue_id,
						LocalArray<Problem> *problems);

} // namespace queen

#endif
