/*
 * attendance.cpp: how many consumers each queue and group has. See attendance.h.
 *
 * Raises for memory only. Locks: those of queue/consumers.cpp. Runs in backends, also on a standby.
 */
#include "monitor/attendance.h"

#include "queue/consumers.h"

namespace queen
{

namespace
{

struct AttendanceKey
{
	int64 queue_id;
	int64 group_id;
};

struct Attendance
{
	AttendanceKey key;
	int64 consumers[2]; /* while no message is leased, and while some are */
};

bool
is_busy(const QueueState &queue)
{
	int64 leased = 0;

	for (const QueueGauges &gauges : queue.gauges)
		leased += gauges.in_flight - gauges.postponed - gauges.retrying;
	return leased > 0;
}

} // namespace

int
attendance_count(Collection *collection)
{
	const Consumers consumers = consumers_read();
	const TimestampTz now = GetCurrentTimestamp();
	const int64 none = consumers.known && consumers.incomplete == 0 ? 0 : consumers_unknown;
	LocalHash<Attendance, AttendanceKey> places = {};
	const auto count_at = [&](const AttendanceKey &key, bool busy) {
		const Attendance *place = places.find(key);

		return place != nullptr ? place->consumers[busy] : 0;
	};

	places.create("queen attendance");
	for (const ConsumerEntry &entry : consumers.entries)
	{
		Attendance *place = places.enter({entry.queue_id, entry.group_id});

		place->consumers[false] += entry.attends(now, false);
		place->consumers[true] += entry.attends(now, true);
	}
	for (QueueState &queue : collection->queues)
		queue.consumers = count_at({queue.queue_id, 0}, is_busy(queue));
	for (GroupState &group : collection->groups)
	{
		QueueState *queue = &collection->queues.items[group.queue];

		group.consumers = count_at({queue->queue_id, group.group_id}, group.gauges.in_flight > 0);
		queue->consumers += group.consumers;
		if (group.consumers == 0)
			group.consumers = none;
	}
	for (QueueState &queue : collection->queues)
		if (queue.consumers == 0)
			queue.consumers = none;
	places.destroy();
	return consumers.incomplete;
}

} // namespace queen
