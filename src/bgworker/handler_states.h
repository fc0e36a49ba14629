/*
 * handler_states.h: what each handler is doing, for its view and for the list of problems.
 */
#ifndef QUEEN_BGWORKER_HANDLER_STATES_H
#define QUEEN_BGWORKER_HANDLER_STATES_H

#include "monitor/problem.h"
#include "queue/queues.h"

namespace queen
{

/* Add the problems of the handlers that the caller may see. A null tenant or queue means all. Raises. */
void handler_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, const QueueRow *queue,
						   LocalArray<Problem> *problems);

} // namespace queen

#endif
