/*
 * agenda.cpp: when each database needs its background workers. See agenda.h.
 *
 * Raises only at server start. No locks: only the launcher creates and frees agendas. Runs in every process.
 */
#include "server/processes/agenda.h"

#include "server/clock.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* Keepers that take turns use at most one part in so many of a core for a database. */
constexpr int64 visit_share = 10;

struct Agendas
{
	std::atomic<uint32> created;
	std::atomic<uint32> count;
	std::atomic<int32> launcher;
	Agenda items[FLEXIBLE_ARRAY_MEMBER];
};
static_assert(std::atomic<TimestampTz>::is_always_lock_free);

constinit Agendas *shared = nullptr;

/* The end of this transaction's WAL at agenda_excuse_writes. */
constinit XLogRecPtr excused_until = InvalidXLogRecPtr;

Size
measure()
{
	return offsetof(Agendas, items) + sizeof(Agenda) * (Size) setting_max_databases;
}

/* The items take no physical memory until they are used. */
void
lay_out(void *memory)
{
	memset(memory, 0, offsetof(Agendas, items));
}

void
set_latch(int32 process)
{
	if (process != 0)
		SetLatch(&ProcGlobal->allProcs[process - 1].procLatch);
}

void
flush()
{
	if (excused_until != InvalidXLogRecPtr && !agenda_has_written())
		agenda_may_change = false;
}

/* A rollback counts too: it uses up attempts, and releases rows that the workers may have skipped. */
void
ended(bool)
{
	if (agenda_may_change && TransactionIdIsValid(GetTopTransactionIdIfAny()))
		if (Agenda *agenda = agenda_here())
			agenda_note_change(agenda);
	agenda_may_change = false;
	excused_until = InvalidXLogRecPtr;
}

} // namespace

const TransactionParticipant agenda_participant = {.flush = flush, .ended = ended};

constinit const SharedPart agenda_shared_part = {"queen agendas", 0, lay_out, attach_to<shared>, nullptr, measure};

Agenda *
agenda_of(Oid database)
{
	for (Agenda &agenda : agendas())
		if (agenda.database == database)
			return &agenda;
	return nullptr;
}

Agenda *
agenda_here()
{
	static constinit Agenda *mine = nullptr;
	static constinit uint32 searched_at = 0;

	if (mine != nullptr && mine->database == MyDatabaseId)
		return mine;
	if (shared == nullptr || shared->created == searched_at || !OidIsValid(MyDatabaseId))
		return nullptr;
	searched_at = shared->created;
	return mine = agenda_of(MyDatabaseId);
}

bool
agenda_is_served()
{
	const Agenda *agenda = agenda_here();

	return agenda != nullptr && agenda->is_served;
}

bool
agenda_is_idle()
{
	const Agenda *agenda = agenda_here();

	return agenda != nullptr && agenda->is_large && setting_sleep_after >= 0 &&
		   monotonic_now() - agenda->used_at > setting_sleep_after * USECS_PER_SEC;
}

bool
agenda_lacks_slot()
{
	return shared != nullptr && !agenda_is_served() && worker_slots_taken() >= max_worker_processes;
}

int
worker_slots_taken()
{
	int taken = 0;

	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		const PGPROC *process = &ProcGlobal->allProcs[i];

		/* a process that has gone may leave its pid */
		taken += (const void *) process->procgloballist == (const void *) &ProcGlobal->bgworkerFreeProcs &&
				 process->pid != 0 && BackendPidGetProc(process->pid) == process;
	}
	return taken;
}

void
agenda_request(Agenda *agenda, WorkerKind kind, TimestampTz at)
{
	if (!agenda_lower(&agenda->due[(int) kind], at))
		return;

	/* a keeper that is leaving wakes the launcher by its exit */
	const int32 keeper = kind == WorkerKind::keeper ? agenda->keeper.load() : 0;

	if (keeper == 0)
		agenda_wake_launcher();
	else if (at == DT_NOBEGIN)
		set_latch(keeper);
}

void
agenda_request(WorkerKind kind, TimestampTz at)
{
	if (Agenda *agenda = agenda_here())
		agenda_request(agenda, kind, at);
}

bool
agenda_attends()
{
	const Agenda *agenda = agenda_here();

	return agenda != nullptr && agenda->attendant == my_proc_number() + 1;
}

void
agenda_excuse_writes()
{
	excused_until = XactLastRecEnd;
}

bool
agenda_has_written()
{
	return TransactionIdIsValid(GetTopTransactionIdIfAny()) && XactLastRecEnd != excused_until;
}

void
agenda_note_change(Agenda *agenda)
{
	const core::Micros now = monotonic_now();

	/* The commit is visible before we read the flag, and a keeper clears it before its first snapshot. */
	std::atomic_thread_fence(std::memory_order_seq_cst);
	if (now - agenda->used_at >= USECS_PER_SEC)
	{
		agenda->used_at = now;
		if (agenda->keeper == 0)
			agenda_wake_launcher();
	}
	if (!agenda->changed)
	{
		agenda->changed = true;
		(void) agenda_lower(&agenda->quiet_until, GetCurrentTimestamp());
		agenda_request(agenda, WorkerKind::keeper, agenda_next_visit(agenda));
	}
	if (agenda->attendant == 0 && agenda->notifies)
		agenda_request(agenda, WorkerKind::pulse);
}

TimestampTz
agenda_next_visit(const Agenda *agenda)
{
	const TimestampTz now = GetCurrentTimestamp();
	/* the throughput is sampled when a minute ends */
	int64 pause = USECS_PER_MINUTE - now % USECS_PER_MINUTE;

	for (const int interval : {setting_collect_interval, setting_maintain_interval})
		if (interval > 0)
			pause = Min(pause, interval * USECS_PER_SEC);
	return now + Max(pause, agenda->round_cost * visit_share);
}

TimestampTz
agenda_quiet_until()
{
	const Agenda *agenda = agenda_here();
	const TimestampTz now = GetCurrentTimestamp();
	const TimestampTz until = agenda != nullptr ? agenda->quiet_until.load() : DT_NOBEGIN;

	return Min(until, now);
}

std::span<Agenda>
agendas()
{
	return shared != nullptr ? std::span(shared->items, shared->count) : std::span<Agenda>();
}

Agenda *
agenda_create(Oid database)
{
	Agenda *agenda = agenda_of(InvalidOid);

	if (agenda == nullptr && shared->count == (uint32) setting_max_databases)
		return nullptr;
	if (agenda == nullptr)
		agenda = &shared->items[shared->count];
	memset((void *) agenda, 0, sizeof(Agenda));
	agenda->is_served = agenda->changed = true;
	agenda->used_at = monotonic_now();
	agenda->due[(int) WorkerKind::keeper] = agenda->due[(int) WorkerKind::pulse] = agenda->quiet_until = DT_NOBEGIN;
	agenda->due[(int) WorkerKind::compactor] = agenda->timer_told = agenda->timer_next = DT_NOEND;
	agenda->database = database;
	shared->count += agenda == &shared->items[shared->count];
	shared->created++;
	return agenda;
}

void
agenda_claim_launcher()
{
	shared->launcher = my_proc_number() + 1;
}

void
agenda_wake_launcher()
{
	set_latch(shared->launcher);
}

bool
agenda_lower(std::atomic<TimestampTz> *time, TimestampTz to)
{
	for (TimestampTz before = *time; to < before;)
		if (time->compare_exchange_weak(before, to))
			return true;
	return false;
}

} // namespace queen
