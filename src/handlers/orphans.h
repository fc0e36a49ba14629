/*
 * orphans.h: the keeper's task that cuts the leases of handlers whose processes have died, also with the server.
 */
#ifndef QUEEN_HANDLERS_ORPHANS_H
#define QUEEN_HANDLERS_ORPHANS_H

#include "core/task_schedule.h"

namespace queen
{

/* Never raises. */
bool handlers_have_orphans();

core::Micros handlers_sweep_orphans(core::Micros now);

} // namespace queen

#endif
