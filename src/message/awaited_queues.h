/*
 * awaited_queues.h: the work queues in which somebody has lately waited for a job's end or result. Never raises.
 *
 * Workers report the outcomes of those queues at once. Without preloading, all queues count as awaited.
 */
#ifndef QUEEN_MESSAGE_AWAITED_QUEUES_H
#define QUEEN_MESSAGE_AWAITED_QUEUES_H

#include "server/calls/errors.h"
#include "server/memory/shared_cache.h"

namespace queen
{

struct AwaitedQueue
{
	TimestampTz until;
};

using AwaitedQueues = SharedCache<AwaitedQueue, 256, 4>;

/* By name, since the queue may not exist yet. Tenants share an entry, which only makes more outcomes urgent. */
inline CacheKey
awaited_queue_key(Name queue)
{
	return {InvalidOid, hash_bytes((const unsigned char *) queue.data, queue.size), 0};
}

inline void
queue_note_awaited(Name queue, int64 timeout)
{
	const TimestampTz until = GetCurrentTimestamp() + timeout + USECS_PER_MINUTE;

	(void) AwaitedQueues::insert(
		awaited_queue_key(queue), [](const AwaitedQueue &other) { return other.until; }, PG_INT64_MAX,
		[&](AwaitedQueues::Entry &entry, uint64) { entry.value.until = Max(entry.value.until, until); });
}

inline bool
queue_is_awaited(Name queue)
{
	const volatile AwaitedQueue *found = AwaitedQueues::peek(awaited_queue_key(queue));

	return found != nullptr ? found->until > GetCurrentTimestamp() : !AwaitedQueues::exists();
}

} // namespace queen

#endif
