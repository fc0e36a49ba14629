/*
 * work_states.h: the state of work queues.
 */
#ifndef QUEEN_MONITOR_WORK_STATES_H
#define QUEEN_MONITOR_WORK_STATES_H

#include "log/names/priorities.h"
#include "monitor/state_gauges.h"

namespace queen
{

/* A work queue whose state is asked for; each array by priority, the lowest first. */
struct WorkQueueState
{
	int64 log_id;
	int32 limit; /* deliveries of a message */
	/* what is counted: as the rows say */
	int64 stored_ready[priority_count];
	int64 stored_in_flight[priority_count];
	/* messages that were met: those that time has changed and a few others, or all there are */
	int64 met_ready[priority_count];
	int64 met_in_flight[priority_count];
	bool met_all_ready[priority_count];
	bool met_all_in_flight[priority_count];
	StateGauges gauges[priority_count];
};

/*
 * Fill in the state of work queues, which are sorted by log_id. Visits the messages whose state has changed with time,
 * and one or two more of each priority; or all of them, if that is less work. Raises.
 */
void messages_states(Snapshot snapshot, TimestampTz now, WorkQueueState *queues, int count);

} // namespace queen

#endif
