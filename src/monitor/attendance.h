/*
 * attendance.h: how many consumers the queues and groups of a collection have now.
 */
#ifndef QUEEN_MONITOR_ATTENDANCE_H
#define QUEEN_MONITOR_ATTENDANCE_H

#include "monitor/published.h"
#include "queue/consumers.h"

namespace queen
{

struct AttendanceKey
{
	int64 queue_id;
	int64 group_id;
};

struct AttendedPlace
{
	AttendanceKey key;
	int64 consumers[2]; /* while no message is leased, and while some are */
	uint64 last_counted[2];
};

/* The consumers of a moment, by queue and group. Counts may be consumers_unknown. */
struct Attendance
{
	Consumers consumers;
	int64 none; /* what a count of 0 becomes */
	LocalHash<AttendedPlace, AttendanceKey> places;
	bool may_have_place[16384]; /* by the low bits of a queue_id; spares a pass over all queues most lookups */

	int64 of_queue(const PublishedRows &rows, const QueueState &queue) const;
	int64 of_group(const QueueState &queue, const GroupState &group) const;

	/* Those count a handler as one consumer where there is no session. This is how many such the queue has. */
	int64 lone_handlers(const PublishedRows &rows, const QueueState &queue) const;

	/* Of a queue that no collection has seen. */
	int64 of_new_queue(int64 queue_id) const;
};

/* With a queue_id, only that queue's. Raises for memory only. */
Attendance attendance_read(int64 queue_id = 0);

/* Set the members `consumers`. Raises for memory only. */
void attendance_count(Collection *collection);

} // namespace queen

#endif
