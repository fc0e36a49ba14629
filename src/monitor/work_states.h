/*
 * work_states.h: the state of work queues. WorkCalls says what it does.
 */
#ifndef QUEEN_MONITOR_WORK_STATES_H
#define QUEEN_MONITOR_WORK_STATES_H

#include "log/names/work_calls.h"
#include "server/pg.h"

namespace queen
{

void messages_states(Snapshot snapshot, TimestampTz now, WorkQueueState *queues, int count);

} // namespace queen

#endif
