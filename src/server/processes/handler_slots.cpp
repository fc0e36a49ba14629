/*
 * handler_slots.cpp: the processes that run handlers. See handler_slots.h.
 *
 * Raises for memory only. Locks: its own LWLock, briefly, after any other. Runs in every process.
 */
#include "server/processes/handler_slots.h"

#include <algorithm>
#include <csignal>

#include "server/calls/clipping.h"
#include "server/clock.h"
#include "server/memory/shared_memory.h"

namespace queen
{

namespace
{

/* The upper half of all keys. Those of the roster are hashes. */
constexpr uint64 key_mark = 0x51484E44;

struct Trouble
{
	Oid database;
	int64 handler;
	core::Micros noted_at;
	char message[256];
};

struct Slots
{
	LWLockPadded lock;
	Trouble troubles[64];
	HandlerSlot items[FLEXIBLE_ARRAY_MEMBER];
};

constinit Slots *shared_slots = nullptr;

/* A bit for each slot, modulo 64, that this transaction's commit tells of a cancellation. */
constinit uint64 cancellations = 0;

Size
measure_slots()
{
	return offsetof(Slots, items) + sizeof(HandlerSlot) * (Size) max_worker_processes;
}

void
lay_out_slots(void *memory)
{
	LWLockInitialize(&((Slots *) memset(memory, 0, measure_slots()))->lock.lock, LWLockNewTrancheId("queen_handlers"));
}

std::span<HandlerSlot>
slots()
{
	return {shared_slots->items, (Size) max_worker_processes};
}

/* fn must not raise. */
template <typename Fn>
void
under_lock(Fn fn)
{
	if (shared_slots == nullptr)
		return;
	LWLockAcquire(&shared_slots->lock.lock, LW_EXCLUSIVE);
	fn();
	LWLockRelease(&shared_slots->lock.lock);
}

template <typename Fn>
void
with_slot(uint64 key, Fn fn)
{
	under_lock([&] {
		if (const auto slot = std::ranges::find(slots(), key, &HandlerSlot::key); slot != slots().end())
			fn(&*slot);
	});
}

/* See handlers/watchdog.cpp. */
void
alert_watchdog(const volatile HandlerSlot *slot)
{
	if (const int pid = slot->pid; pid != 0)
		(void) kill(pid, SIGALRM);
}

void
give_order(HandlerSlot *slot, HandlerOrder order)
{
	HandlerOrder before = slot->order;

	/* at a shutdown, the process orders itself to break off, without the lock */
	if (before >= order ||
		!__atomic_compare_exchange(&slot->order, &before, &order, false, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST))
		return;
	slot->since = monotonic_now();
	if (slot->pid != 0)
		SetLatch(&ProcGlobal->allProcs[slot->procno].procLatch);
	if (order == HandlerOrder::break_off)
		alert_watchdog(slot);
}

void
release(HandlerSlot *slot)
{
	Agenda *agenda = agenda_of(slot->database);

	memset((void *) slot, 0, sizeof(HandlerSlot));
	if (agenda != nullptr)
		handler_tell_attendant(agenda);
	agenda_wake_launcher();
}

void
set_trouble(const HandlerSlot *slot, const char *message)
{
	for (Trouble &trouble : shared_slots->troubles)
		if (trouble.database == slot->database && trouble.handler == slot->handler)
			trouble = {};
	if (message == nullptr)
		return;

	Trouble *oldest = std::ranges::min_element(shared_slots->troubles, {}, &Trouble::noted_at);

	*oldest = {slot->database, slot->handler, monotonic_now()};
	memcpy(oldest->message, message,
		   (Size) clipped_length(message, (int) strlen(message), sizeof(oldest->message) - 1));
}

void
at_exit(int code, Datum)
{
	Agenda *agenda = agenda_of(my_handler_slot->database);
	const bool had_batch = my_handler_slot->running_since != 0;

	disable_all_timeouts(false);
	if (code != 0 && !had_batch)
		handler_note_trouble("its process has ended with an error, which is in the server's log");
	under_lock([] { release(my_handler_slot); });
	my_handler_slot = nullptr;
	if (agenda != nullptr && (code != 0 || had_batch))
	{
		agenda->handler_has_died = true;
		agenda_request(agenda, WorkerKind::keeper);
	}
}

/* A slot may have changed hands since. Its process then repeats a call, which uses no attempt. */
void
tell_cancellations(bool committed)
{
	for (int i = 0; committed && cancellations != 0 && i < max_worker_processes; i++)
		if ((cancellations >> i % 64 & 1) != 0)
		{
			shared_slots->items[i].has_cancelled_job = true;
			alert_watchdog(&shared_slots->items[i]);
		}
	cancellations = 0;
}

} // namespace

void
handler_slots_init()
{
	static constinit const SharedPart part = {"queen handlers",		   0,		lay_out_slots,
											  attach_to<shared_slots>, nullptr, measure_slots};
	static constinit const TransactionParticipant participant = {.ended = tell_cancellations};

	shared_memory_join(&part);
	transaction_join(TransactionStage::handlers, &participant);
}

LocalArray<HandlerSlot>
handler_slots_read(Oid database, HandlerRequest *request)
{
	LocalArray<HandlerSlot> copies = {};

	copies.reserve(max_worker_processes);
	under_lock([&] {
		for (const HandlerSlot &slot : slots())
			if (slot.key != 0 && (slot.database == database || !OidIsValid(database)))
				copies.append(slot);
		if (const Agenda *agenda = agenda_here(); agenda != nullptr && request != nullptr)
			*request = agenda->handler_request;
	});
	return copies;
}

bool
is_handler_key(uint64 key)
{
	return key >> 32 == key_mark;
}

void
handler_request_post(int64 handler, Oid role)
{
	under_lock([&] { agenda_here()->handler_request = {handler, role, monotonic_now()}; });
	agenda_wake_launcher();
}

void
handler_request_withdraw(Agenda *agenda)
{
	under_lock([&] { agenda->handler_request.role = InvalidOid; });
	handler_tell_attendant(agenda);
}

HandlerRequest
handler_request_of(const Agenda *agenda)
{
	HandlerRequest request = {};

	under_lock([&] { request = agenda->handler_request; });
	return request;
}

void
handler_tell_attendant(Agenda *agenda)
{
	/* an attendant that leaves takes its number off first, and then reads the flag */
	agenda->has_handler_news = true;
	if (const int32 attendant = agenda->attendant; attendant != 0)
		SetLatch(&ProcGlobal->allProcs[attendant - 1].procLatch);
	else
		agenda_request(agenda, WorkerKind::pulse);
}

uint64
handler_slot_reserve(Agenda *agenda)
{
	HandlerRequest *request = &agenda->handler_request;
	uint64 key = 0;

	with_slot(0, [&](HandlerSlot *slot) {
		if (!OidIsValid(request->role))
			return;
		/* random, because tags outlast a restart */
		key = key_mark << 32 | pg_prng_uint32(&pg_global_prng_state);
		*slot = {agenda->database, request->role, request->handler, key, 0, 0, monotonic_now()};
		request->role = InvalidOid;
	});
	handler_tell_attendant(agenda);
	return key;
}

void
handler_slot_abandon(uint64 key, const char *trouble)
{
	with_slot(key, [&](HandlerSlot *slot) {
		if (slot->pid != 0)
			return;
		set_trouble(slot, trouble);
		release(slot);
	});
}

void
handler_slot_end_turn(uint64 key)
{
	with_slot(key, [](HandlerSlot *slot) { give_order(slot, HandlerOrder::leave); });
}

int
handler_slots_break_off(Oid database)
{
	int remaining = 0;

	under_lock([&] {
		for (HandlerSlot &slot : slots())
			if (slot.database == database)
			{
				give_order(&slot, HandlerOrder::break_off);
				remaining++;
			}
	});
	return remaining;
}

bool
handler_slot_claim(uint64 key)
{
	with_slot(key, [](HandlerSlot *slot) {
		slot->pid = MyProcPid;
		slot->procno = my_proc_number();
		slot->since = monotonic_now();
		my_handler_slot = slot;
	});
	if (my_handler_slot != nullptr)
		on_shmem_exit(at_exit, (Datum) 0);
	return my_handler_slot != nullptr;
}

void
handler_note_trouble(const char *message)
{
	under_lock([&] { set_trouble(my_handler_slot, message); });
}

const char *
handler_trouble(int64 handler, core::Micros max_age)
{
	Trouble found = {};

	under_lock([&] {
		for (const Trouble &trouble : shared_slots->troubles)
			if (trouble.database == MyDatabaseId && trouble.handler == handler)
				found = trouble;
	});
	return found.noted_at != 0 && monotonic_now() - found.noted_at < max_age ? pstrdup(found.message) : nullptr;
}

void
handler_note_cancellation(uint64 key)
{
	if (is_handler_key(key))
		with_slot(
			key, [](const HandlerSlot *slot) { cancellations |= UINT64CONST(1) << (slot - shared_slots->items) % 64; });
}

} // namespace queen
