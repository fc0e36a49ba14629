/*
 * waiter.cpp: the waiting process's side of the gates: entering, sleeping and leaving. See gates.h.
 *
 * Raises in gates_sleep, when cancelled or when the client has disconnected. Locks: one gate's LWLock at a time, for
 * one pass over its waiters. Runs in backends.
 */
#include "server/clock.h"
#include "server/processes/client.h"
#include "wakeup/board.h"
#include "wakeup/gates_memory.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

/* What this process waits for. */
struct Side
{
	uint32 gate; /* index + 1; 0: nothing */
	uint64 key;
	uint32 held_wakes; /* seen, but not answered yet */
	uint32 database_slot;
};
constinit Side sides[wait_sides] = {};
constinit uint32 sleep_event = 0;

Waiter *
my_waiter(int side)
{
	return &gates_memory.waiters[my_proc_number() * wait_sides + side];
}

/* The counter that wakers read before they visit a bucket; null for a ring. */
std::atomic<uint32> *
counter_of(int side, uint32 number)
{
	if (number < gates_memory.head->rings)
		return nullptr;
	return side == side_work ? &gates_memory.head->bucket_waiters : &gates_memory.head->event_waiters;
}

void
enter(int side, uint32 number, uint64 key)
{
	const bool at_ring = number < gates_memory.head->rings;
	SharedGate *gate = &gates_memory.gates[number];
	Waiter *waiter = my_waiter(side);

	Assert(sides[side].gate == 0);
	Assert(side == side_work || !at_ring);
	sides[side] = {number + 1, key, 0, side == side_work ? database_slot_enter(at_ring) : 0};
	if (auto *counter = counter_of(side, number))
		counter->fetch_add(1);
	waiter->key = key;
	waiter->told.store(0, std::memory_order_relaxed);
	LWLockAcquire(gate_lock(number), LW_EXCLUSIVE);
	if (sides[side].database_slot != 0)
		gate->database_slot = sides[side].database_slot;
	list_add(gate, waiter);
	LWLockRelease(gate_lock(number));
	/* pairs with the waker's fence between publishing work and checking for waiters */
	std::atomic_thread_fence(std::memory_order_seq_cst);
	if (at_ring)
		gates_parked();
}

void
leave(int side, Leave why)
{
	const Side mine = sides[side];
	const uint32 number = mine.gate - 1;
	SharedGate *gate = &gates_memory.gates[number];
	Waiter *waiter = my_waiter(side);
	ToWake to_wake = {};
	int32 pulse = 0;
	uint32 wakes;
	uint32 promises = 0;

	if (mine.gate == 0)
		return;
	sides[side] = {};
	LWLockAcquire(gate_lock(number), LW_EXCLUSIVE);
	/* only a wake takes a waiter off the list */
	Assert(waiter->listed == (waiter->told.load(std::memory_order_relaxed) == 0));
	wakes = mine.held_wakes + waiter->told.load(std::memory_order_relaxed);
	waiter->told.store(0, std::memory_order_relaxed);
	if (waiter->listed)
	{
		promises = waiter->due ? 1 : 0;
		list_remove(gate, waiter);
		core::gate_leave(gate->counts, waiter->due);
	}
	promises += wakes;
	for (; wakes > 0; wakes--)
		take_due(gate, core::gate_answer(gate->counts, monotonic_now()), &to_wake);
	if (why == Leave::served && promises > 0)
		promises--;
	/* pass on what was promised to this process */
	if (why != Leave::nothing && promises > 0)
		pulse = tell_locked(number, mine.key, promises, wake_interval(), &to_wake);
	publish(gate);
	unlock_and_wake(number, &to_wake, pulse);
	if (side == side_work)
		database_slot_leave(mine.database_slot, number < gates_memory.head->rings);
	if (auto *counter = counter_of(side, number))
		counter->fetch_sub(1);
}

/* Move to a gate (index + 1; 0: none) on one side. Returns true if that is a change. */
bool
move_to(int side, uint32 gate, uint64 key)
{
	if (sides[side].gate == gate && sides[side].key == key)
		return false;
	/* pass our wakes on, so that the remaining waiters check for themselves */
	leave(side, Leave::broken);
	if (gate != 0)
		enter(side, gate - 1, key);
	return true;
}

void
sub_aborted(SubTransactionId)
{
	gates_leave(Leave::broken);
	board_break_off();
}

void
ended(bool committed)
{
	if (!committed)
		sub_aborted(InvalidSubTransactionId);
}

} // namespace

const TransactionParticipant waiting_participant = {.ended = ended, .sub_aborted = sub_aborted};

bool
gates_enter(const WaitFor *what)
{
	bool moved = false;

	if (!gates_exist())
		return false;
	if (what->ring.id != 0)
		moved |= move_to(side_work, what->ring.index + 1, what->ring.id);
	else
		moved |= move_to(side_work, what->work != 0 ? bucket_of(side_work, what->work) + 1 : 0, what->work);
	moved |= move_to(side_event, what->event != 0 ? bucket_of(side_event, what->event) + 1 : 0, what->event);
	return moved;
}

bool
gates_told_work()
{
	return sides[side_work].gate != 0 && my_waiter(side_work)->told.load(std::memory_order_acquire) != 0;
}

bool
gates_told_event()
{
	return sides[side_event].gate != 0 && my_waiter(side_event)->told.load(std::memory_order_acquire) != 0;
}

void
gates_again()
{
	for (int side = 0; side < wait_sides; side++)
	{
		const uint32 number = sides[side].gate - 1;
		Waiter *waiter = my_waiter(side);

		if (sides[side].gate == 0 || waiter->told.load(std::memory_order_acquire) == 0)
			continue;
		LWLockAcquire(gate_lock(number), LW_EXCLUSIVE);
		waiter->told.store(0, std::memory_order_relaxed);
		sides[side].held_wakes++;
		list_add(&gates_memory.gates[number], waiter);
		LWLockRelease(gate_lock(number));
	}
	std::atomic_thread_fence(std::memory_order_seq_cst);
}

void
gates_answer()
{
	for (int side = 0; side < wait_sides; side++)
	{
		const uint32 number = sides[side].gate - 1;
		ToWake to_wake = {};

		if (sides[side].gate == 0 || sides[side].held_wakes == 0)
			continue;
		LWLockAcquire(gate_lock(number), LW_EXCLUSIVE);
		for (; sides[side].held_wakes > 0; sides[side].held_wakes--)
			take_due(&gates_memory.gates[number], core::gate_answer(gates_memory.gates[number].counts, monotonic_now()),
					 &to_wake);
		unlock_and_wake(number, &to_wake);
	}
}

void
gates_leave(Leave why)
{
	leave(side_work, why);
	/* an event wakes every waiter, so there is nothing to pass on */
	leave(side_event, Leave::nothing);
}

bool
gates_sleep(hot::Micros until, hot::Micros rest)
{
	constexpr hot::Micros longest = USECS_PER_DAY;

	/* an LWLock would hold off interrupts */
	Assert(InterruptHoldoffCount == 0);
	for (hot::Micros now = monotonic_now(); now < until; now = monotonic_now())
	{
		const bool told = gates_told_work() || gates_told_event();
		const hot::Micros end = Min(told ? Min(rest, until) : until, now + longest);

		if (told && now >= rest)
			break;
		client_sleep((long) ((end - now + 999) / 1000), named_wait_event("QueenWait", &sleep_event));
	}
	/* messages taken for a disconnected client would be stuck until their lease expires */
	client_check();
	return gates_told_work() || gates_told_event();
}

} // namespace queen
