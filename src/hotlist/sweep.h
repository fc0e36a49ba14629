/*
 * sweep.h: periodic upkeep of the hot-list, which any process may run. Raises only what logging raises.
 */
#ifndef QUEEN_HOTLIST_SWEEP_H
#define QUEEN_HOTLIST_SWEEP_H

#include "hotlist/pool.h"

namespace queen
{

/* Appends the names of a ring to its line in the log, if they are known. */
using NameRing = void (*)(const core::hotlist::RingKey &key, StringInfo out);

/* Forget unused rings and log the busiest ones, each if it is due. Returns when to call again. */
core::hotlist::Micros hotlist_upkeep(NameRing name_ring = nullptr);

/* The interval of periodic walks (queen.hotlist_reseed_interval); 0 if they are off. */
core::hotlist::Micros hotlist_floor();

/* The same for backends that pop or wait: 0 if a keeper does the periodic walks. */
core::hotlist::Micros hotlist_serving_floor();

} // namespace queen

#endif
