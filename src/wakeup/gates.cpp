/*
 * gates.cpp: the gates' shared memory, their lists, and waking. See gates.h.
 *
 * Raises only at server start. Locks: one gate's LWLock at a time, for one pass over its waiters. Runs in every
 * process.
 */
#include "wakeup/gates_memory.h"

#include "server/clock.h"
#include "server/memory/shared_memory.h"
#include "wakeup/board.h"

namespace queen
{

namespace hot = core::hotlist;

constinit GatesMemory gates_memory = {};

namespace
{

constinit uint32 ring_gates = 0;

constexpr uint64 any_key = 0;
constexpr uint32 everybody = wake_everybody;

/* Set in the keys of partitions, whose news no reader of the board wants. */
constexpr uint64 partition_bit = UINT64CONST(1) << 63;

[[maybe_unused]] bool
is_locked(const SharedGate *gate)
{
	return LWLockHeldByMeInMode(gate_lock((uint32) (gate - gates_memory.gates)), LW_EXCLUSIVE);
}

/* Mark up to ready waiters for a key as due, oldest first. Returns how many. */
uint32
choose(SharedGate *gate, uint64 key, uint32 ready)
{
	const uint32 room = core::gate_room(gate->counts, ready);
	uint32 chosen = 0;

	for (uint32 link = gate->first; link != 0 && chosen < room; link = gates_memory.waiters[link - 1].next)
	{
		Waiter *waiter = &gates_memory.waiters[link - 1];

		if (waiter->due || (key != any_key && waiter->key != key))
			continue;
		waiter->due = true;
		chosen++;
	}
	return chosen;
}

void
wake_all(ToWake *to_wake)
{
	for (uint32 i = 0; i < to_wake->count; i++)
		wake_process(to_wake->numbers[i]);
	to_wake->count = 0;
}

void
tell(uint32 number, uint64 key, uint32 ready, hot::Micros interval)
{
	ToWake to_wake = {};

	if (gates_memory.gates[number].waiting.load(std::memory_order_relaxed) == 0)
		return;
	LWLockAcquire(gate_lock(number), LW_EXCLUSIVE);
	const int32 pulse = tell_locked(number, key, ready, interval, &to_wake);
	unlock_and_wake(number, &to_wake, pulse);
}

void
tell_work(uint64 work, uint32 ready, hot::Micros interval)
{
	tell(bucket_of(side_work, work), work, ready, interval);
	if ((work & partition_bit) == 0 && board_has_readers())
		board_post(work, ready);
}

Size
measure()
{
	const Size gates = ring_gates + 2 * (Size) buckets;

	return PG_CACHE_LINE_SIZE + CACHELINEALIGN(sizeof(GatesHead)) + CACHELINEALIGN(gates * sizeof(SharedGate)) +
		   sizeof(Waiter) * wait_sides * (Size) MaxBackends;
}

void
attach(void *start)
{
	char *at = (char *) CACHELINEALIGN(start);

	gates_memory.head = (GatesHead *) at;
	at += CACHELINEALIGN(sizeof(GatesHead));
	gates_memory.gates = (SharedGate *) at;
	at += CACHELINEALIGN((ring_gates + 2 * (Size) buckets) * sizeof(SharedGate));
	gates_memory.waiters = (Waiter *) at;
}

void
lay_out(void *start)
{
	const int tranche = LWLockNewTrancheId("queen_gates");

	memset(start, 0, measure());
	attach(start);
	gates_memory.head->rings = ring_gates;
	LWLockInitialize(&gates_memory.head->databases_lock.lock, tranche);
	LWLockInitialize(&gates_memory.head->channels_lock.lock, tranche);
	for (LWLockPadded &lock : gates_memory.head->locks)
		LWLockInitialize(&lock.lock, tranche);
}

} // namespace

/* ---- lists, under the gate's lock ---- */

void
list_add(SharedGate *gate, Waiter *waiter)
{
	const uint32 link = (uint32) (waiter - gates_memory.waiters) + 1;

	Assert(is_locked(gate));
	Assert(!waiter->listed);
	core::gate_enter(gate->counts);
	waiter->next = 0;
	waiter->previous = gate->last;
	if (gate->last != 0)
		gates_memory.waiters[gate->last - 1].next = link;
	else
		gate->first = link;
	gate->last = link;
	waiter->listed = true;
	waiter->due = false;
	publish(gate);
}

void
list_remove(SharedGate *gate, Waiter *waiter)
{
	Assert(is_locked(gate));
	Assert(waiter->listed);
	if (waiter->previous != 0)
		gates_memory.waiters[waiter->previous - 1].next = waiter->next;
	else
		gate->first = waiter->next;
	if (waiter->next != 0)
		gates_memory.waiters[waiter->next - 1].previous = waiter->previous;
	else
		gate->last = waiter->previous;
	waiter->listed = false;
}

void
publish(SharedGate *gate)
{
	Assert(is_locked(gate));
	Assert((gate->first == 0) == (gate->counts.waiting == 0));
	gate->waiting.store(gate->counts.waiting, std::memory_order_relaxed);
}

void
take_due(SharedGate *gate, uint32 count, ToWake *to_wake)
{
	for (uint32 link = gate->first; link != 0 && count > 0;)
	{
		Waiter *waiter = &gates_memory.waiters[link - 1];
		const uint32 next = waiter->next;

		if (waiter->due)
		{
			list_remove(gate, waiter);
			waiter->due = false;
			waiter->told.store(1, std::memory_order_release);
			gate->wakes.fetch_add(1, std::memory_order_relaxed);
			if (to_wake->count == ToWake::room)
				wake_all(to_wake);
			to_wake->numbers[to_wake->count++] = (int) ((link - 1) / wait_sides);
			count--;
		}
		link = next;
	}
	/* the counts and the list agree on how many are due */
	Assert(count == 0);
	publish(gate);
}

int32
tell_locked(uint32 number, uint64 key, uint32 ready, hot::Micros interval, ToWake *to_wake)
{
	SharedGate *gate = &gates_memory.gates[number];
	const hot::Micros now = monotonic_now();

	Assert(is_locked(gate));
	take_due(gate, core::gate_promise(gate->counts, choose(gate, key, ready), now, interval), to_wake);
	return flag_gate(number);
}

void
wake_process(int number)
{
	SetLatch(&ProcGlobal->allProcs[number].procLatch);
}

void
unlock_and_wake(uint32 gate, ToWake *to_wake, int32 pulse)
{
	LWLockRelease(gate_lock(gate));
	wake_all(to_wake);
	if (pulse != 0)
		wake_process(pulse - 1);
}

uint32
bucket_of(int side, uint64 key)
{
	return gates_memory.head->rings + (uint32) side * buckets + (uint32) (key % buckets);
}

bool
gates_exist()
{
	return gates_memory.head != nullptr;
}

uint64
gate_key(News news, Oid install_id, int64 id, int64 partition_id)
{
	const struct
	{
		uint32 news;
		Oid database;
		Oid install_id;
		uint32 zero;
		int64 id;
		int64 partition_id;
	} what = {(uint32) news, MyDatabaseId, install_id, 0, id, partition_id};
	const uint64 key = hash_bytes_extended((const unsigned char *) &what, sizeof(what), 0) | 1;

	return news == News::partition || news == News::new_partition ? key | partition_bit : key & ~partition_bit;
}

uint64
gate_key_of_name(Oid install_id, const pg_uuid_t *tenant, const char *name, int size)
{
	const uint64 hash =
		hash_bytes_extended((const unsigned char *) name, size, hash_bytes_extended(tenant->data, UUID_LEN, 0));

	return gate_key(News::new_queue, install_id, (int64) hash);
}

bool
gates_bucket_waiters()
{
	if (!gates_exist())
		return false;
	std::atomic_thread_fence(std::memory_order_seq_cst);
	return gates_memory.head->bucket_waiters.load(std::memory_order_relaxed) > 0 || board_has_readers();
}

void
gates_tell(uint64 work, uint32 ready)
{
	if (gates_bucket_waiters())
		tell_work(work, ready, wake_interval());
}

void
gates_tell_all(uint64 work)
{
	if (gates_bucket_waiters())
		tell_work(work, everybody, 0);
}

void
gates_tell_event(uint64 event)
{
	if (!gates_exist())
		return;
	std::atomic_thread_fence(std::memory_order_seq_cst);
	if (gates_memory.head->event_waiters.load(std::memory_order_relaxed) > 0)
		tell(bucket_of(side_event, event), event, everybody, 0);
	board_post(event, everybody);
}

void
gates_tell_everybody()
{
	if (!gates_exist())
		return;
	std::atomic_thread_fence(std::memory_order_seq_cst);
	for (uint32 i = gates_memory.head->rings; i < gates_memory.head->rings + 2 * buckets; i++)
		tell(i, any_key, everybody, 0);
	board_post_all();
}

void
gates_ring_ready(void *, uint32 ring_index, uint32 ready) noexcept
{
	const uint64 channel = gates_memory.gates[ring_index].channel.load(std::memory_order_relaxed);

	Assert(ring_index < gates_memory.head->rings);
	tell(ring_index, any_key, ready, wake_interval());
	if (board_has_readers())
		board_post(board_key_of_ring(ring_index), ready);
	if (channel != 0)
		notify_flag(channel);
}

void
gate_statistics(uint32 ring_index, GateStatistics *statistics)
{
	*statistics = {};
	if (!gates_exist() || ring_index >= gates_memory.head->rings)
		return;
	statistics->waiting = gates_memory.gates[ring_index].waiting.load(std::memory_order_relaxed);
	statistics->wakes = gates_memory.gates[ring_index].wakes.load(std::memory_order_relaxed);
}

void
gates_init(const hot::Hotlist *hotlist, uint32 rings)
{
	static constinit SharedPart part = {"queen gates", 0, lay_out, attach, nullptr, measure};

	gates_memory.hotlist = hotlist;
	ring_gates = rings;
	shared_memory_join(&part);
	board_init();
}

} // namespace queen
