/*
 * attendance.cpp: how many consumers each queue and group has. See attendance.h.
 *
 * Raises for memory only. Locks: those of queue/consumers.cpp. Runs in backends, also on a standby.
 */
#include "monitor/attendance.h"

namespace queen
{

namespace
{

/* In place of a group_id: the sum of all groups. */
constexpr int64 any_group = -1;

Size
filter_index(int64 queue_id)
{
	return (Size) queue_id % lengthof(Attendance{}.may_have_place);
}

int64
count_at(const Attendance *attendance, const AttendanceKey &key, bool busy, bool has_handler = false)
{
	const AttendedPlace *place =
		attendance->may_have_place[filter_index(key.queue_id)] ? attendance->places.find(key) : nullptr;

	if (place != nullptr && place->consumers[busy] > 0)
		return place->consumers[busy];
	return has_handler && attendance->consumers.known ? 1 : attendance->none;
}

/* group_at(index) returns the queue's groups, up to before `end`. */
template <typename GroupAt>
int64
count_queue(const Attendance *attendance, const QueueState &queue, int end, GroupAt group_at)
{
	if (!attendance->may_have_place[filter_index(queue.queue_id)] && !queue.has_handler)
		return attendance->none;

	const bool has_handler = queue.has_handler && queue.kind == QueueKind::work;
	int64 count = Max(count_at(attendance, {queue.queue_id, 0}, queue.total.running() > 0, has_handler), 0);

	for (int i = queue.first_group; i < end; i++)
		count += Max(attendance->of_group(queue, group_at(i)), 0);
	return count > 0 ? count : attendance->none;
}

} // namespace

int64
Attendance::of_queue(const PublishedRows &rows, const QueueState &queue) const
{
	return count_queue(
		this, queue, rows.end_of_groups(queue), [&](int i) -> auto & { return rows.group(i); });
}

int64
Attendance::of_group(const QueueState &queue, const GroupState &group) const
{
	return count_at(this, {queue.queue_id, group.group_id}, group.gauges.in_flight > 0, group.has_handler);
}

int64
Attendance::lone_handlers(const PublishedRows &rows, const QueueState &queue) const
{
	const auto lacks_session = [&](int64 group_id) {
		return count_at(this, {queue.queue_id, group_id}, queue.total.running() > 0) == 0;
	};
	int64 count = queue.has_handler && queue.kind == QueueKind::work && lacks_session(0);

	for (int i = queue.first_group; queue.has_handler && i < rows.end_of_groups(queue); i++)
		count += rows.group(i).has_handler && lacks_session(rows.group(i).group_id);
	return count;
}

int64
Attendance::of_new_queue(int64 queue_id) const
{
	return count_at(this, {queue_id, any_group}, true);
}

Attendance
attendance_read(int64 queue_id)
{
	Attendance attendance = {consumers_read(queue_id)};
	const Consumers &consumers = attendance.consumers;
	const TimestampTz now = GetCurrentTimestamp();
	LocalArray<const ConsumerEntry *> by_consumer = {};

	attendance.none = consumers.known && consumers.incomplete == 0 ? 0 : consumers_unknown;
	attendance.places.create("queen attendance");
	for (const ConsumerEntry &entry : consumers.entries)
		by_consumer.append(&entry);
	std::ranges::sort(by_consumer, {}, &ConsumerEntry::identity);
	for (const ConsumerEntry *entry : by_consumer)
		for (int64 group_id : {entry->group_id, any_group})
		{
			AttendedPlace *place = attendance.places.enter({entry->queue_id, group_id});

			attendance.may_have_place[filter_index(entry->queue_id)] = true;
			for (bool busy : {false, true})
				if (entry->attends(now, busy) && place->last_counted[busy] != entry->identity())
				{
					place->last_counted[busy] = entry->identity();
					place->consumers[busy]++;
				}
		}
	return attendance;
}

void
attendance_count(Collection *collection)
{
	Attendance attendance = attendance_read();
	const LocalArray<GroupState> &groups = collection->groups;

	for (QueueState &queue : collection->queues)
		queue.consumers = count_queue(
			&attendance, queue,
			Min(queue.first_group + queue.group_count, groups.count), [&](int i) -> auto & { return groups.items[i]; });
	for (GroupState &group : groups)
		group.consumers = attendance.of_group(collection->queues.items[group.queue], group);
	attendance.places.destroy();
}

} // namespace queen
