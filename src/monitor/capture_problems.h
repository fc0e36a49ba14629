/*
 * capture_problems.h: why the copies of captured tables may be wrong.
 */
#ifndef QUEEN_MONITOR_CAPTURE_PROBLEMS_H
#define QUEEN_MONITOR_CAPTURE_PROBLEMS_H

#include "monitor/problem.h"

namespace queen
{

/* Add those of the queues that the caller administers. The tenant and the queue may be null. Raises. */
void capture_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, const char *queue,
						   LocalArray<Problem> *problems);

} // namespace queen

#endif
