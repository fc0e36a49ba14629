/*
 * work_states.h: the state of work queues.
 */
#ifndef QUEEN_MONITOR_WORK_STATES_H
#define QUEEN_MONITOR_WORK_STATES_H

#include "monitor/collection.h"

namespace queen
{

/*
 * Fill in the gauges of work queues. Unless `afresh`, reuses what earlier calls have learnt of distant messages. Raises;
 * QN004 if the stored counts contradict the messages.
 */
void work_states_collect(Collection *collection, Snapshot snapshot, bool afresh);

} // namespace queen

#endif
