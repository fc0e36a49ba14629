/*
 * tick.cpp: the databases that have waiters, and their pulses. See gates.h; README.md says when a pulse is woken.
 *
 * Never raises. Locks: databases_lock, to enter a slot; one gate's at a time; the pool's, in the core. gates_attend
 * and gates_tick run in pulses, the rest in every process.
 */

#include "server/clock.h"
#include "server/processes/agenda.h"
#include "wakeup/gates_memory.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

constinit uint32 my_slot = 0; /* this database's last known slot, index + 1 */

/* The most candidates of each shard that one tick makes ready. */
constexpr uint32 max_drained = 1024;

DatabaseSlot *
slot_at(uint32 slot)
{
	return &gates_memory.head->databases[slot - 1];
}

bool
is_mine(uint32 slot)
{
	return slot != 0 && slot_at(slot)->database.load(std::memory_order_relaxed) == MyDatabaseId;
}

/* The caller holds databases_lock exclusively. Returns 0 if every slot is in use. */
uint32
database_slot_find_or_create()
{
	uint32 unused = 0;

	Assert(LWLockHeldByMeInMode(&gates_memory.head->databases_lock.lock, LW_EXCLUSIVE));
	for (uint32 i = 1; i <= database_slots; i++)
	{
		const DatabaseSlot *slot = slot_at(i);

		if (is_mine(i))
			return i;
		/* the rest were never used; taking one of them lets a sleeping database keep its counts */
		if (slot->database == InvalidOid)
		{
			unused = i;
			break;
		}
		if (unused == 0 && slot->waiting == 0 && slot->pulse == 0 &&
			(slot->channels_flagged == 0 || agenda_of(slot->database) == nullptr))
			unused = i;
	}
	if (unused != 0)
	{
		if (slot_at(unused)->channels_flagged.exchange(0) != 0)
			notify_forget(slot_at(unused)->database);
		for (std::atomic<bool> &hinted : slot_at(unused)->hinted)
			hinted = false;
		slot_at(unused)->sleeps_until.store(hot::never, std::memory_order_relaxed);
		slot_at(unused)->hints_sent = slot_at(unused)->hints_coalesced = slot_at(unused)->hints_dropped = 0;
		slot_at(unused)->database.store(MyDatabaseId, std::memory_order_relaxed);
	}
	return unused;
}

/* Find or create this database's slot, and call count(slot) to pin it before it can be reassigned. */
template <typename Count>
uint32
with_database_slot(Count count)
{
	LWLock *lock = &gates_memory.head->databases_lock.lock;

	LWLockAcquire(lock, LW_SHARED);
	if (!is_mine(my_slot))
	{
		LWLockRelease(lock);
		LWLockAcquire(lock, LW_EXCLUSIVE);
		my_slot = database_slot_find_or_create();
	}
	if (my_slot != 0)
		count(slot_at(my_slot));
	LWLockRelease(lock);
	return my_slot;
}

/* Push a gate on its database's stack, under the gate's lock. */
void
push_flagged(DatabaseSlot *slot, uint32 number)
{
	SharedGate *gate = &gates_memory.gates[number];

	Assert(LWLockHeldByMeInMode(gate_lock(number), LW_EXCLUSIVE));
	Assert(!gate->flagged && gate->counts.due > 0);
	gate->flagged = true;
	gate->next_flagged = slot->flagged.load(std::memory_order_relaxed);
	while (!slot->flagged.compare_exchange_weak(gate->next_flagged, number + 1))
	{
	}
}

/* Wake the due waiters of flagged gates. Returns the earliest deadline of the gates that stay flagged. */
hot::Micros
tick_flagged(DatabaseSlot *slot, hot::Micros now)
{
	hot::Micros next = hot::never;

	for (uint32 link = slot->flagged.exchange(0); link != 0;)
	{
		const uint32 number = link - 1;
		SharedGate *gate = &gates_memory.gates[number];
		ToWake to_wake = {};

		LWLockAcquire(gate_lock(number), LW_EXCLUSIVE);
		Assert(gate->flagged);
		link = gate->next_flagged;
		gate->flagged = false;
		take_due(gate, core::gate_tick(gate->counts, now, wake_interval()), &to_wake);
		if (gate->counts.due > 0)
		{
			push_flagged(slot, number);
			next = Min(next, core::gate_tick_at(gate->counts, wake_interval()));
		}
		unlock_and_wake(number, &to_wake);
	}
	return next;
}

bool
has_hotlist()
{
	return gates_memory.hotlist->pool != nullptr;
}

} // namespace

DatabaseSlot *
database_slot_find()
{
	if (!gates_exist())
		return nullptr;
	for (uint32 i = 1; i <= database_slots && !is_mine(my_slot) && slot_at(i)->database != InvalidOid; i++)
		if (is_mine(i))
			my_slot = i;
	return is_mine(my_slot) ? slot_at(my_slot) : nullptr;
}

uint32
database_slot_enter(bool at_ring)
{
	if (at_ring)
		gates_memory.head->ring_waiters.fetch_add(1);
	return with_database_slot([at_ring](DatabaseSlot *slot) {
		slot->waiting.fetch_add(1);
		if (at_ring)
			slot->at_rings.fetch_add(1);
	});
}

void
database_slot_leave(uint32 slot, bool at_ring)
{
	if (at_ring)
		gates_memory.head->ring_waiters.fetch_sub(1);
	if (slot == 0)
		return;
	Assert(is_mine(slot) && slot_at(slot)->waiting.load() > 0);
	if (at_ring)
		slot_at(slot)->at_rings.fetch_sub(1);
	slot_at(slot)->waiting.fetch_sub(1);
}

int32
flag_gate(uint32 number)
{
	SharedGate *gate = &gates_memory.gates[number];
	DatabaseSlot *slot;

	Assert(LWLockHeldByMeInMode(gate_lock(number), LW_EXCLUSIVE));
	if (gate->counts.due == 0 || gate->database_slot == 0 || gate->flagged)
		return 0;
	slot = slot_at(gate->database_slot);
	/* without a pulse the gate would stay on the stack */
	if (slot->pulse.load(std::memory_order_relaxed) == 0)
		return 0;
	push_flagged(slot, number);
	slot->flags.fetch_add(1);
	std::atomic_thread_fence(std::memory_order_seq_cst);
	if (slot->sleeps_until.load(std::memory_order_relaxed) <= core::gate_tick_at(gate->counts, wake_interval()))
		return 0;
	return slot->pulse.load(std::memory_order_relaxed);
}

void
gates_parked()
{
	const DatabaseSlot *slot;
	int32 pulse;

	if (!gates_exist() || !has_hotlist())
		return;
	std::atomic_thread_fence(std::memory_order_seq_cst);
	if (gates_memory.head->ring_waiters.load(std::memory_order_relaxed) == 0)
		return;
	slot = database_slot_find();
	if (slot == nullptr || slot->at_rings.load(std::memory_order_relaxed) == 0)
		return;
	pulse = slot->pulse.load(std::memory_order_relaxed);
	if (pulse != 0 && hot::next_deadline(*gates_memory.hotlist) < slot->sleeps_until.load(std::memory_order_relaxed))
		wake_process(pulse - 1);
}

void
gates_attend()
{
	(void) with_database_slot([](DatabaseSlot *mine) {
		mine->sleeps_until.store(hot::never, std::memory_order_relaxed);
		mine->pulse.store(my_proc_number() + 1);
	});
}

void
gates_stop_attending()
{
	int32 me = my_proc_number() + 1;

	if (my_slot != 0)
		(void) slot_at(my_slot)->pulse.compare_exchange_strong(me, 0);
}

hot::Micros
gates_unattended_deadline()
{
	/* the deadlines may be those of other databases, so not each of them may cause a wakeup */
	constexpr hot::Micros least = 100 * 1000;

	if (!gates_exist() || !has_hotlist() || gates_attended())
		return hot::never;
	return std::max<hot::Micros>(hot::next_deadline(*gates_memory.hotlist), monotonic_now() + least);
}

bool
gates_attended()
{
	const DatabaseSlot *slot = database_slot_find();

	return slot != nullptr && slot->pulse.load(std::memory_order_relaxed) != 0;
}

hot::Micros
gates_tick()
{
	constexpr int tries = 4;
	const hot::Micros least = Max(wake_interval(), (hot::Micros) 1000);
	hot::Micros next = hot::never;
	DatabaseSlot *slot = database_slot_find();

	if (slot == nullptr)
		return hot::never;
	for (int i = 0; i < tries; i++)
	{
		const uint32 flags = slot->flags.load();
		const hot::Micros now = monotonic_now();
		bool drains = false;

		next = tick_flagged(slot, now);
		drains = has_hotlist() && slot->at_rings.load() > 0;
		if (drains)
		{
			const hot::Micros parked_until =
				hot::drain(*gates_memory.hotlist, max_drained, now, {gates_ring_ready, nullptr});

			next = Min(next, parked_until);
		}
		/* handle deadlines that are close together in one tick */
		if (next != hot::never)
			next = Max(next, now + least);
		slot->sleeps_until.store(next);
		std::atomic_thread_fence(std::memory_order_seq_cst);
		/* a process that read sleeps_until before the store may not have woken us */
		if (slot->flags.load() == flags && drains == (has_hotlist() && slot->at_rings.load() > 0) &&
			(!drains || hot::next_deadline(*gates_memory.hotlist) >= next || next <= now + least))
			break;
		next = now + least;
		slot->sleeps_until.store(next);
	}
	return next;
}

} // namespace queen
