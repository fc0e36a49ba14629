/*
 * hints.cpp: counters of hints in shared memory. See hints.h.
 *
 * hints_sleep raises when it is cancelled or its client is gone. Locks: the spinlocks of condition variables. Runs in
 * backends and workers.
 */
#include "hints.h"

#include "server/processes/client.h"

namespace queen::cluster
{

namespace
{

struct Channel
{
	pg_atomic_uint32 count;
	pg_atomic_uint32 node;
	ConditionVariable sleepers;
};

constexpr int channel_count = any_channel + 1;

constinit Channel *channels = nullptr;

} // namespace

Size
hints_size()
{
	return sizeof(Channel) * channel_count;
}

void
hints_attach()
{
	bool found;

	channels = (Channel *) ShmemInitStruct("queen_cluster hints", hints_size(), &found);
	for (int i = 0; !found && i < channel_count; i++)
	{
		pg_atomic_init_u32(&channels[i].count, 0);
		pg_atomic_init_u32(&channels[i].node, 0);
		ConditionVariableInit(&channels[i].sleepers);
	}
}

void
hints_send(int channel, int node)
{
	if (channels == nullptr)
		return;
	pg_atomic_write_u32(&channels[channel].node, (uint32) node);
	(void) pg_atomic_fetch_add_u32(&channels[channel].count, 1);
	ConditionVariableBroadcast(&channels[channel].sleepers);
	if (channel < core::hint_channels)
		hints_send(any_channel, node);
}

void
hints_wake_all()
{
	for (int i = 0; channels != nullptr && i < channel_count; i++)
		if (i != outbox_channel)
			ConditionVariableBroadcast(&channels[i].sleepers);
}

uint32
hints_count(int channel)
{
	return channels != nullptr ? pg_atomic_read_u32(&channels[channel].count) : 0;
}

int
hints_sender(int channel)
{
	return channels != nullptr ? (int) pg_atomic_read_u32(&channels[channel].node) : -1;
}

bool
hints_sleep(int channel, uint32 count, long timeout_ms)
{
	static constinit uint32 event = 0;

	if (channels != nullptr)
		ConditionVariablePrepareToSleep(&channels[channel].sleepers);
	if (hints_count(channel) == count)
		client_sleep(timeout_ms, named_wait_event("QueenClusterWait", &event));
	/* Before PostgreSQL 16, a process that leaves after a signal passes it on, so waiters would wake each other forever. */
	if (channels != nullptr)
		(void) ConditionVariableTimedSleep(&channels[channel].sleepers, 0, PG_WAIT_EXTENSION);
	ConditionVariableCancelSleep();
	return hints_count(channel) != count;
}

} // namespace queen::cluster
