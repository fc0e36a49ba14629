/*
 * locked_queues.cpp: queues that another transaction keeps locked. See locked_queues.h.
 *
 * Raises for memory only. Takes no locks. Its state is local to the process. Runs in the pulse and in fire_timers().
 */
#include "timers/locked_queues.h"

#include "server/memory/containers.h"

namespace queen
{

namespace
{

/* A queue is retried after 1, 2 and 4 seconds, then every 8 seconds. */
constexpr core::Micros first_lock_delay = 1'000'000;
constexpr int max_doublings = 3;
/* Queues that a step tries: each may cost it a wait for a lock. */
constexpr int max_tries = 8;
/* At this limit, a new hold evicts the one that would be tried next. */
constexpr long max_holds = 10000;

struct HeldQueue
{
	TimerQueueKey key;
	core::Micros until;
	TimestampTz earliest = DT_NOEND; /* visible_at of the skipped timers */
	int doublings;
	bool trying;
};

constinit LocalHash<HeldQueue, TimerQueueKey> holds = {};

int64
hold_count()
{
	return holds.table == nullptr ? 0 : hash_get_num_entries(holds.table);
}

/* The queue to try first among those that are not being tried, or null. */
HeldQueue *
next_to_try()
{
	HeldQueue *first = nullptr;

	holds.each([&](HeldQueue *queue) {
		if (!queue->trying && (first == nullptr || queue->until < first->until))
			first = queue;
	});
	return first;
}

} // namespace

TimerQueueKey
queue_key(const pg_uuid_t *tenant, Name queue)
{
	TimerQueueKey key = {};

	key.tenant = *tenant;
	memcpy(key.name, queue.data, (Size) Min(queue.size, max_name_bytes));
	return key;
}

void
locked_queues_forget()
{
	holds.destroy();
}

void
locked_queues_begin(core::Micros now, void (*due)(TimestampTz earliest))
{
	if (hold_count() == 0)
		return;
	holds.each([](const HeldQueue *queue) {
		if (queue->trying)
			holds.remove(queue->key);
	});
	for (int i = 0; i < max_tries; i++)
	{
		HeldQueue *queue = next_to_try();

		if (queue == nullptr || queue->until > now)
			break;
		queue->trying = true;
		due(queue->earliest);
	}
}

core::Micros
locked_queues_next()
{
	const HeldQueue *next = hold_count() > 0 ? next_to_try() : nullptr;

	return next == nullptr ? core::never : next->until;
}

QueueHold
locked_queue_state(const pg_uuid_t *tenant, Name queue, TimestampTz at)
{
	HeldQueue *found = hold_count() > 0 ? holds.find(queue_key(tenant, queue)) : nullptr;

	if (found == nullptr)
		return QueueHold::none;
	if (found->trying)
		return QueueHold::trying;
	found->earliest = Min(found->earliest, at);
	return QueueHold::held;
}

bool
locked_queue_hold(const TimerQueueKey *queue, TimestampTz earliest, bool known, core::Micros now)
{
	HeldQueue *held;
	bool found;

	if (holds.table == nullptr)
		holds.create("queen held queues", TopMemoryContext);
	if (hold_count() >= max_holds && (held = next_to_try()) != nullptr)
		holds.remove(held->key);
	found = holds.find(*queue) != nullptr;
	held = holds.enter(*queue);
	if (known && held->trying)
		held->doublings = Min(held->doublings + 1, max_doublings);
	held->earliest = Min(held->earliest, earliest);
	held->trying = false;
	held->until = known ? now + (first_lock_delay << held->doublings) : now;
	return known && !found;
}

} // namespace queen
