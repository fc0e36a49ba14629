/*
 * pushed_partitions.cpp: the partitions to which this transaction has appended. See pushed_partitions.h.
 *
 * Only pushed_partitions_reserve raises, for memory. pushed_partitions_tell takes LWLocks of the hot-list's pool and of
 * the push feed, each for a bounded number of steps. Runs in backends.
 */
#include "log/push/pushed_partitions.h"

#include "hotlist/pool.h"
#include "log/catalog/push_feed.h"
#include "server/clock.h"
#include "server/memory/kept_array.h"
#include "wakeup/gates.h"
#include "wakeup/notify_queue.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

/* Consecutive partitions of one queue. */
struct Run
{
	Oid install_id;
	int64 queue_id;
	uint32 first; /* index of its first partition in marks */
	uint32 count;
	uint64 channel;
	TimestampTz newest; /* of its segments */
	bool more;			/* some partitions did not fit: the queue is reported as a whole, and its rings owe a walk */
};

/* Limits how long a commit holds the LWLocks. */
constexpr uint32 max_marks = 10000;
constexpr uint32 kept = 64; /* room that stays between transactions */

constinit KeptArray<hot::Mark, kept> marks = {};
constinit KeptArray<Run, kept> pushed_runs = {};

bool
has_listeners()
{
	return hotlist_exists() || push_feed_exists();
}

void
tell_hotlist(const Run *run, hot::Micros now)
{
	const hot::QueueKey key = hotlist_queue_key(run->install_id, run->queue_id);

	if (run->count > 0)
		(void) hot::mark(hotlist(), key, {marks.items + run->first, run->count}, now, hotlist_listener());
	if (run->more)
		hot::owe_queue(hotlist(), key, hotlist_listener());
}

/* Wake consumers that wait without a ring. */
void
tell_gates(const Run *run)
{
	if (!gates_bucket_waiters())
		return;
	for (uint32 i = 0; i < run->count; i++)
		gates_tell(gate_key(News::partition, run->install_id, run->queue_id, marks.items[run->first + i].partition_id),
				   1);
	if (run->more)
		gates_tell_everybody();
	else
		gates_tell(gate_key(News::queue, run->install_id, run->queue_id), run->count);
}

void
tell_feed(const Run *run)
{
	constexpr uint32 at_once = 128;
	core::Change changes[at_once];
	uint32 count = 0;

	for (uint32 i = 0; i < run->count; i++)
	{
		changes[count++] = {MyDatabaseId, run->install_id, run->queue_id, marks.items[run->first + i].partition_id,
							run->newest};
		if (count == at_once)
		{
			push_feed_append(changes, count);
			count = 0;
		}
	}
	if (run->more)
		changes[count++] = {MyDatabaseId, run->install_id, run->queue_id, 0, run->newest};
	push_feed_append(changes, count);
}

} // namespace

void
pushed_partitions_reserve()
{
	if (!has_listeners())
		return;
	kept_array_reserve(&marks, 1);
	kept_array_reserve(&pushed_runs, 1);
}

void
pushed_partitions_note(Oid install_id, int64 queue_id, int64 partition_id, uint32 messages, TimestampTz created_at,
					   uint64 channel)
{
	Run *run = pushed_runs.count > 0 ? &pushed_runs.items[pushed_runs.count - 1] : nullptr;

	if (!has_listeners())
		return;
	/* pushed_partitions_reserve has made room */
	Assert(pushed_runs.count < pushed_runs.room && marks.count < marks.room);
	if (run == nullptr || run->queue_id != queue_id || run->install_id != install_id)
	{
		run = &pushed_runs.items[pushed_runs.count++];
		*run = {install_id, queue_id, marks.count, 0, channel, created_at, false};
	}
	run->newest = Max(run->newest, created_at);
	/* one partition's segments follow each other */
	if (run->count > 0 && marks.items[marks.count - 1].partition_id == partition_id)
		marks.items[marks.count - 1].messages += messages;
	else if (marks.count < max_marks)
	{
		marks.items[marks.count++] = {partition_id, messages};
		run->count++;
	}
	else
		run->more = true;
}

void
pushed_partitions_tell(bool stays)
{
	const hot::Micros now = pushed_runs.count > 0 ? monotonic_now() : 0;

	for (uint32 i = 0; i < pushed_runs.count; i++)
	{
		if (hotlist_exists())
			tell_hotlist(&pushed_runs.items[i], now);
		tell_gates(&pushed_runs.items[i]);
		if (stays && pushed_runs.items[i].channel != 0)
			notify_flag(pushed_runs.items[i].channel);
		if (stays && push_feed_exists())
			tell_feed(&pushed_runs.items[i]);
	}
	/* if a queue defers delivery, the marks have parked partitions until a later time */
	if (pushed_runs.count > 0)
		gates_parked();
	kept_array_clear(&marks);
	kept_array_clear(&pushed_runs);
}

} // namespace queen
