/*
 * sweep.h: periodic upkeep of the hot-list, which any process may run. Raises only what logging raises.
 */
#ifndef QUEEN_HOTLIST_SWEEP_H
#define QUEEN_HOTLIST_SWEEP_H

#include "hotlist/pool.h"

namespace queen
{

/* Forget unused rings and log the busiest ones, each if it is due. Returns when to call again. */
core::hotlist::Micros hotlist_upkeep();

/* The interval of periodic walks (queen.hotlist_reseed_interval); 0 if they are off. */
core::hotlist::Micros hotlist_floor();

/* The same for backends that pop or wait: 0 if a keeper does the periodic walks. */
core::hotlist::Micros hotlist_serving_floor();

} // namespace queen

#endif
