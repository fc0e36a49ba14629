/*
 * queue_problems.h: what is wrong with queues, by the last collection and the consumers of this moment.
 */
#ifndef QUEEN_MONITOR_QUEUE_PROBLEMS_H
#define QUEEN_MONITOR_QUEUE_PROBLEMS_H

#include "monitor/dismissals.h"

namespace queen
{

/*
 * Add the worst max_rows problems that the caller of fcinfo may see and nobody has dismissed, the worst first, and return how many
 * there are. A null tenant and a queue_id of 0 mean all. Raises.
 */
int64 queue_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, int64 queue_id, int64 max_rows,
						  const Dismissals &dismissals, LocalArray<Problem> *problems);

} // namespace queen

#endif
