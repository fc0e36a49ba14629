/*
 * notify_queue.cpp: channels that the pulse is to notify. See notify_queue.h.
 *
 * Never raises. Locks: channels_lock, for a few probes to flag and for one pass to take. Runs in every process;
 * notify_take runs in pulses.
 */
#include "wakeup/notify_queue.h"

#include "server/processes/agenda.h"
#include "wakeup/gates_memory.h"

namespace queen
{

namespace
{

/* The number of slots in which a channel may be stored. */
constexpr uint32 probes = 32;

enum class Flagged
{
	now,
	already,
	lost,
};

/* Add a channel, under the lock. */
Flagged
put(uint64 channel)
{
	FlaggedChannel *unused = nullptr;

	Assert(LWLockHeldByMeInMode(&gates_memory.head->channels_lock.lock, LW_EXCLUSIVE));
	for (uint32 i = 0; i < probes; i++)
	{
		FlaggedChannel *flagged = &gates_memory.head->channels[(channel + i) % notify_room];

		if (flagged->database == MyDatabaseId && flagged->channel == channel)
			return Flagged::already;
		if (unused == nullptr && flagged->database == InvalidOid)
			unused = flagged;
	}
	if (unused != nullptr)
		*unused = {channel, MyDatabaseId};
	return unused != nullptr ? Flagged::now : Flagged::lost;
}

Flagged
flag(DatabaseSlot *slot, uint64 channel)
{
	/* no pulse will ever take it */
	if (slot->pulse == 0 && agenda_here() == nullptr)
		return Flagged::lost;
	LWLockAcquire(&gates_memory.head->channels_lock.lock, LW_EXCLUSIVE);

	const Flagged outcome = put(channel);

	if (outcome == Flagged::lost)
		slot->channels_overrun.store(1, std::memory_order_relaxed);
	LWLockRelease(&gates_memory.head->channels_lock.lock);
	/* only the first flag since notify_take wakes the pulse */
	if (slot->channels_flagged.exchange(1) != 0)
		return outcome;
	if (const int32 pulse = slot->pulse; pulse != 0)
		wake_process(pulse - 1);
	else
		agenda_request(WorkerKind::pulse);
	return outcome;
}

DatabaseSlot *
find_or_create_slot()
{
	if (gates_exist() && database_slot_find() == nullptr)
		database_slot_leave(database_slot_enter(false), false);
	return database_slot_find();
}

} // namespace

void
notify_flag(uint64 channel)
{
	if (DatabaseSlot *slot = find_or_create_slot())
		(void) flag(slot, channel);
}

void
notify_forget(Oid database)
{
	LWLockAcquire(&gates_memory.head->channels_lock.lock, LW_EXCLUSIVE);
	for (FlaggedChannel &flagged : gates_memory.head->channels)
		if (flagged.database == database)
			flagged = {};
	LWLockRelease(&gates_memory.head->channels_lock.lock);
}

void
notify_hint(int channel)
{
	DatabaseSlot *slot = find_or_create_slot();

	if (slot == nullptr)
		return;
	switch (slot->hinted[channel].exchange(true) ? Flagged::already
												 : flag(slot, core::first_hint_channel + (uint64) channel))
	{
		case Flagged::now:
			slot->hints_sent++;
			break;
		case Flagged::already:
			slot->hints_coalesced++;
			break;
		case Flagged::lost:
			slot->hints_dropped++;
			/* the proxies still wait for one */
			slot->hinted[channel].store(false);
			break;
	}
}

HintCounts
notify_hint_counts()
{
	const DatabaseSlot *slot = database_slot_find();

	return slot != nullptr ? HintCounts{slot->hints_sent, slot->hints_coalesced, slot->hints_dropped} : HintCounts{};
}

bool
notify_hint_is_wanted(int channel, bool asks)
{
	DatabaseSlot *slot = database_slot_find();

	return slot == nullptr || !(asks ? slot->hinted[channel].exchange(false) : slot->hinted[channel].load());
}

void
notify_ring(uint32 ring_index, uint64 channel)
{
	if (gates_exist() && gates_memory.gates[ring_index].channel.load(std::memory_order_relaxed) != channel)
		gates_memory.gates[ring_index].channel.store(channel, std::memory_order_relaxed);
}

bool
notify_pending()
{
	const DatabaseSlot *slot = database_slot_find();

	return slot != nullptr && slot->channels_flagged.load() != 0;
}

uint32
notify_take(uint64 *channels, bool *overrun)
{
	DatabaseSlot *slot = database_slot_find();
	LWLock *lock = &gates_memory.head->channels_lock.lock;
	uint32 count = 0;

	*overrun = false;
	if (slot == nullptr)
		return 0;
	/* from here on, a new flag wakes the pulse again */
	slot->channels_flagged.store(0);
	LWLockAcquire(lock, LW_EXCLUSIVE);
	for (FlaggedChannel &flagged : gates_memory.head->channels)
		if (flagged.database == MyDatabaseId)
		{
			channels[count++] = flagged.channel;
			flagged = {};
		}
	*overrun = slot->channels_overrun.exchange(0) != 0;
	LWLockRelease(lock);
	return count;
}

} // namespace queen
