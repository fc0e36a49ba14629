/*
 * queue_problems.h: what is wrong with queues, by the last collection and the consumers of this moment.
 */
#ifndef QUEEN_MONITOR_QUEUE_PROBLEMS_H
#define QUEEN_MONITOR_QUEUE_PROBLEMS_H

#include "monitor/dismissals.h"

namespace queen
{

/*
 * Add the worst max_rows problems that the caller of fcinfo may see, the worst first and the dismissed last, and return how many
 * there are. A null tenant and a queue_id of 0 mean all. Those of the job types must be in the array. Raises.
 */
int64 queue_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, int64 queue_id, int64 max_rows,
						  const Dismissals &dismissals, Listed listed, LocalArray<Problem> *problems);

} // namespace queen

#endif
