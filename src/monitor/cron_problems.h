/*
 * cron_problems.h: cron rules whose work does not get done.
 */
#ifndef QUEEN_MONITOR_CRON_PROBLEMS_H
#define QUEEN_MONITOR_CRON_PROBLEMS_H

#include "monitor/problem.h"

namespace queen
{

/* Add those that the caller of fcinfo may see. A null tenant or queue means all. Waits for no lock. Raises. */
void cron_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, const char *queue,
						LocalArray<Problem> *problems);

} // namespace queen

#endif
