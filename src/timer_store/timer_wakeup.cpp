/*
 * timer_wakeup.cpp: waking the process that fires timers. See timer_wakeup.h.
 *
 * Raises only for memory. No locks, only atomics. The latch is found by a process number, which may have been
 * reused; a spurious wakeup is harmless. Initialized in the postmaster; runs in every process that runs transactions.
 */
#include "timer_store/timer_wakeup.h"

#include <atomic>

#include "server/memory/kept_array.h"
#include "server/memory/shared_memory.h"

namespace queen
{

namespace
{

/* A database's slot. Free while database is 0. */
struct WakeupSlot
{
	std::atomic<uint32> database;
	std::atomic<int32> process; /* its number, -1: none */
	std::atomic<int64> told;	/* the earliest time reported since timer_wakeup_heard; DT_NOEND: none */
	std::atomic<int64> sleeps_to;
};
static_assert(std::atomic<int64>::is_always_lock_free);

constexpr int slot_count = 64;

constinit WakeupSlot *slots = nullptr;
constinit int own_slot = -1; /* where this database's slot was last found */
constinit bool attending = false;

/* The earliest time that a running subtransaction has noted. */
struct WakeupNote
{
	SubTransactionId sub;
	TimestampTz at;
};

constinit KeptArray<WakeupNote, 64> notes = {};
constinit TimestampTz earliest = DT_NOEND; /* of the top-level transaction */

void
lay_out(void *memory)
{
	WakeupSlot *slot = (WakeupSlot *) CACHELINEALIGN(memory);

	memset((void *) slot, 0, sizeof(WakeupSlot) * slot_count);
	for (int i = 0; i < slot_count; i++)
	{
		slot[i].process.store(-1, std::memory_order_relaxed);
		slot[i].told.store(DT_NOEND, std::memory_order_relaxed);
	}
}

void
attach(void *memory)
{
	slots = (WakeupSlot *) CACHELINEALIGN(memory);
}

WakeupSlot *
slot_of_database()
{
	if (slots == nullptr)
		return nullptr;
	if (own_slot >= 0 && slots[own_slot].database.load(std::memory_order_acquire) == MyDatabaseId)
		return &slots[own_slot];
	for (int i = 0; i < slot_count; i++)
		if (slots[i].database.load(std::memory_order_acquire) == MyDatabaseId)
		{
			own_slot = i;
			return &slots[i];
		}
	return nullptr;
}

/* An atomic minimum. */
void
lower(std::atomic<int64> *time, int64 to)
{
	int64 before = time->load(std::memory_order_relaxed);

	while (to < before && !time->compare_exchange_weak(before, to, std::memory_order_seq_cst))
		;
}

void
tell(TimestampTz at)
{
	WakeupSlot *slot = slot_of_database();
	int32 process;

	if (slot == nullptr)
		return;
	lower(&slot->told, at);
	/* We write told and then read sleeps_to; the sleeper does the reverse, so one of us sees the other. */
	if (at < slot->sleeps_to.load(std::memory_order_seq_cst) &&
		(process = slot->process.load(std::memory_order_acquire)) >= 0)
		SetLatch(&ProcGlobal->allProcs[process].procLatch);
}

void
ended(bool committed)
{
	if (earliest != DT_NOEND)
		tell(earliest);
	earliest = DT_NOEND;
	kept_array_clear(&notes);
}

/* There must be room for a note. */
void
remember(SubTransactionId sub, TimestampTz at)
{
	if (sub == TopSubTransactionId)
	{
		earliest = Min(earliest, at);
		return;
	}
	if (const WakeupNote *note = kept_array_take(&notes, sub))
		at = Min(at, note->at);
	Assert(notes.count < notes.room);
	notes.items[notes.count++] = {sub, at};
}

void
sub_committed(SubTransactionId self, SubTransactionId parent)
{
	if (const WakeupNote *note = kept_array_take(&notes, self))
		remember(parent, note->at);
}

/* Its row locks are released now, however long the enclosing transaction lasts. */
void
sub_aborted(SubTransactionId self)
{
	if (const WakeupNote *note = kept_array_take(&notes, self))
		tell(note->at);
}

void
leave(int code, Datum arg)
{
	WakeupSlot *slot = &slots[DatumGetInt32(arg)];

	slot->process.store(-1, std::memory_order_release);
	slot->told.store(DT_NOEND, std::memory_order_relaxed);
	slot->database.store(0, std::memory_order_release);
}

} // namespace

const TransactionParticipant timer_wakeup_participant = {
	.ended = ended, .sub_committed = sub_committed, .sub_aborted = sub_aborted};

void
timer_wakeup_init()
{
	static constinit SharedPart part = {"queen timers", sizeof(WakeupSlot) * slot_count + PG_CACHE_LINE_SIZE, lay_out,
										attach};

	shared_memory_join(&part);
}

void
timer_wakeup_note(TimestampTz at)
{
	const TimestampTz before = earliest;

	/* if there is no memory for a note, the transaction's end reports the time */
	earliest = Min(earliest, at);
	if (IsSubTransaction())
		kept_array_reserve(&notes, 1);
	earliest = before;
	remember(GetCurrentSubTransactionId(), at);
}

bool
timer_wakeup_attend()
{
	if (slots == nullptr || attending || slot_of_database() != nullptr)
		return attending;
	for (int i = 0; i < slot_count && !attending; i++)
	{
		uint32 nobody = 0;

		if (!slots[i].database.compare_exchange_strong(nobody, MyDatabaseId, std::memory_order_acq_rel))
			continue;
		own_slot = i;
		attending = true;
		slots[i].sleeps_to.store(DT_NOEND, std::memory_order_relaxed);
		slots[i].process.store(my_proc_number(), std::memory_order_release);
		before_shmem_exit(leave, Int32GetDatum(i));
	}
	return attending;
}

bool
timer_wakeup_attends()
{
	return attending;
}

TimestampTz
timer_wakeup_heard()
{
	return attending ? slots[own_slot].told.exchange(DT_NOEND, std::memory_order_seq_cst) : (TimestampTz) DT_NOEND;
}

bool
timer_wakeup_exists()
{
	return attending && slots[own_slot].told.load(std::memory_order_acquire) <
							slots[own_slot].sleeps_to.load(std::memory_order_relaxed);
}

bool
timer_wakeup_sleep(TimestampTz until)
{
	if (!attending)
		return true;
	Assert(slots[own_slot].process.load(std::memory_order_relaxed) == my_proc_number());
	slots[own_slot].sleeps_to.store(until, std::memory_order_seq_cst);
	return slots[own_slot].told.load(std::memory_order_seq_cst) >= until;
}

} // namespace queen
