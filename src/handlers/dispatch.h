/*
 * dispatch.h: the pulse's task that finds the handlers that have messages, and asks for their processes.
 */
#ifndef QUEEN_HANDLERS_DISPATCH_H
#define QUEEN_HANDLERS_DISPATCH_H

#include "core/task_schedule.h"

namespace queen
{

/* work_notify_step, for the handlers too. Raises. */
core::Micros handlers_dispatch(core::Micros now);

} // namespace queen

#endif
