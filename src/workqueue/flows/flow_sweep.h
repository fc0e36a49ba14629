/*
 * flow_sweep.h: deleting the links and steps of jobs that are gone. Both are like sweep_step; links must come first.
 */
#ifndef QUEEN_WORKQUEUE_FLOWS_FLOW_SWEEP_H
#define QUEEN_WORKQUEUE_FLOWS_FLOW_SWEEP_H

#include "server/pg.h"

namespace queen
{

/* Also appends news for the needs that have ended unannounced, as by a DELETE on queen.dead_letters. */
bool links_sweep_step(BlockNumber *next);
bool steps_sweep_step(BlockNumber *next);

} // namespace queen

#endif
