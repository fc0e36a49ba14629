/*
 * tick.cpp: the databases that have waiters, and their pulses. See gates.h; README.md says when a pulse is woken.
 *
 * Never raises. Locks: databases_lock, to enter a place; one gate's at a time; the pool's, in the core. gates_attend
 * and gates_tick run in pulses, the rest in every process.
 */
#include "hotlist/gates_memory.h"
#include "server/clock.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

constinit GatesMemory &memory = gates_memory;
constinit uint32 my_place = 0; /* this database's last known place, index + 1 */

/* The most candidates of each shard that one tick makes ready. */
constexpr uint32 most_drained = 1024;

DatabasePlace *
place_of(uint32 place)
{
	return &memory.head->databases[place - 1];
}

bool
is_mine(uint32 place)
{
	return place != 0 && place_of(place)->database.load(std::memory_order_relaxed) == MyDatabaseId;
}

/* The caller holds databases_lock exclusively. Returns 0 if every place is in use. */
uint32
place_find_or_create()
{
	uint32 unused = 0;

	Assert(LWLockHeldByMeInMode(&memory.head->databases_lock.lock, LW_EXCLUSIVE));
	for (uint32 i = 1; i <= places; i++)
	{
		const DatabasePlace *place = place_of(i);

		if (is_mine(i))
			return i;
		if (unused == 0 && place->waiting.load(std::memory_order_relaxed) == 0 &&
			place->pulse.load(std::memory_order_relaxed) == 0)
			unused = i;
	}
	if (unused != 0)
	{
		place_of(unused)->sleeps_until.store(hot::never, std::memory_order_relaxed);
		place_of(unused)->database.store(MyDatabaseId, std::memory_order_relaxed);
	}
	return unused;
}

/* Find or create this database's place, and call count(place) to pin it before it can be reassigned. */
template <typename Count>
uint32
with_place(Count count)
{
	LWLock *lock = &memory.head->databases_lock.lock;

	LWLockAcquire(lock, LW_SHARED);
	if (!is_mine(my_place))
	{
		LWLockRelease(lock);
		LWLockAcquire(lock, LW_EXCLUSIVE);
		my_place = place_find_or_create();
	}
	if (my_place != 0)
		count(place_of(my_place));
	LWLockRelease(lock);
	return my_place;
}

/* Push a gate on its database's stack, under the gate's lock. */
void
push_flagged(DatabasePlace *place, uint32 number)
{
	SharedGate *gate = &memory.gates[number];

	Assert(LWLockHeldByMeInMode(gate_lock(number), LW_EXCLUSIVE));
	Assert(!gate->flagged && gate->counts.due > 0);
	gate->flagged = true;
	gate->next_flagged = place->flagged.load(std::memory_order_relaxed);
	while (!place->flagged.compare_exchange_weak(gate->next_flagged, number + 1))
	{
	}
}

/* Wake the due waiters of flagged gates. Returns the earliest deadline of the gates that stay flagged. */
hot::Micros
tick_flagged(DatabasePlace *place, hot::Micros now)
{
	hot::Micros next = hot::never;

	for (uint32 link = place->flagged.exchange(0); link != 0;)
	{
		const uint32 number = link - 1;
		SharedGate *gate = &memory.gates[number];
		ToWake to_wake = {};

		LWLockAcquire(gate_lock(number), LW_EXCLUSIVE);
		Assert(gate->flagged);
		link = gate->next_flagged;
		gate->flagged = false;
		take_due(gate, core::gate_tick(gate->counts, now, wake_interval()), &to_wake);
		if (gate->counts.due > 0)
		{
			push_flagged(place, number);
			next = Min(next, core::gate_tick_at(gate->counts, wake_interval()));
		}
		unlock_and_wake(number, &to_wake);
	}
	return next;
}

} // namespace

DatabasePlace *
place_find()
{
	if (!gates_exist())
		return nullptr;
	for (uint32 i = 1; i <= places && !is_mine(my_place); i++)
		if (is_mine(i))
			my_place = i;
	return is_mine(my_place) ? place_of(my_place) : nullptr;
}

uint32
place_enter(bool at_ring)
{
	if (at_ring)
		memory.head->ring_waiters.fetch_add(1);
	return with_place([at_ring](DatabasePlace *place) {
		place->waiting.fetch_add(1);
		if (at_ring)
			place->at_rings.fetch_add(1);
	});
}

void
place_leave(uint32 place, bool at_ring)
{
	if (at_ring)
		memory.head->ring_waiters.fetch_sub(1);
	if (place == 0)
		return;
	Assert(is_mine(place) && place_of(place)->waiting.load() > 0);
	if (at_ring)
		place_of(place)->at_rings.fetch_sub(1);
	place_of(place)->waiting.fetch_sub(1);
}

int32
flag_gate(uint32 number)
{
	SharedGate *gate = &memory.gates[number];
	DatabasePlace *place;

	Assert(LWLockHeldByMeInMode(gate_lock(number), LW_EXCLUSIVE));
	if (gate->counts.due == 0 || gate->place == 0 || gate->flagged)
		return 0;
	place = place_of(gate->place);
	/* without a pulse the gate would stay on the stack */
	if (place->pulse.load(std::memory_order_relaxed) == 0)
		return 0;
	push_flagged(place, number);
	place->flags.fetch_add(1);
	std::atomic_thread_fence(std::memory_order_seq_cst);
	if (place->sleeps_until.load(std::memory_order_relaxed) <= core::gate_tick_at(gate->counts, wake_interval()))
		return 0;
	return place->pulse.load(std::memory_order_relaxed);
}

void
gates_parked()
{
	const DatabasePlace *place;
	int32 pulse;

	if (!gates_exist() || !hotlist_exists())
		return;
	std::atomic_thread_fence(std::memory_order_seq_cst);
	if (memory.head->ring_waiters.load(std::memory_order_relaxed) == 0)
		return;
	place = place_find();
	if (place == nullptr || place->at_rings.load(std::memory_order_relaxed) == 0)
		return;
	pulse = place->pulse.load(std::memory_order_relaxed);
	if (pulse != 0 && hot::next_deadline(hotlist()) < place->sleeps_until.load(std::memory_order_relaxed))
		wake_process(pulse - 1);
}

extern "C"
{
static void
stop_attending(int, Datum place)
{
	int32 me = my_proc_number() + 1;

	/* only if it is still this process */
	(void) place_of(DatumGetUInt32(place))->pulse.compare_exchange_strong(me, 0);
}
}

void
gates_attend()
{
	uint32 place;

	if (!gates_exist())
		return;
	place = with_place([](DatabasePlace *mine) {
		mine->sleeps_until.store(hot::never, std::memory_order_relaxed);
		mine->pulse.store(my_proc_number() + 1);
	});
	if (place != 0)
		before_shmem_exit(stop_attending, UInt32GetDatum(place));
}

bool
gates_attended()
{
	const DatabasePlace *place = place_find();

	return place != nullptr && place->pulse.load(std::memory_order_relaxed) != 0;
}

hot::Micros
gates_tick()
{
	constexpr int tries = 4;
	const hot::Micros least = Max(wake_interval(), (hot::Micros) 1000);
	hot::Micros next = hot::never;
	DatabasePlace *place = place_find();

	if (place == nullptr)
		return hot::never;
	for (int i = 0; i < tries; i++)
	{
		const uint32 flags = place->flags.load();
		const hot::Micros now = monotonic_now();
		bool drains = false;

		next = tick_flagged(place, now);
		drains = hotlist_exists() && place->at_rings.load() > 0;
		if (drains)
		{
			const hot::Micros parked_until = hot::drain(hotlist(), most_drained, now, hotlist_listener());

			next = Min(next, parked_until);
		}
		/* handle deadlines that are close together in one tick */
		if (next != hot::never)
			next = Max(next, now + least);
		place->sleeps_until.store(next);
		std::atomic_thread_fence(std::memory_order_seq_cst);
		/* a process that read sleeps_until before the store may not have woken us */
		if (place->flags.load() == flags && drains == (hotlist_exists() && place->at_rings.load() > 0) &&
			(!drains || hot::next_deadline(hotlist()) >= next || next <= now + least))
			break;
		next = now + least;
		place->sleeps_until.store(next);
	}
	return next;
}

} // namespace queen
