/*
 * registry.cpp: the background processes in shared memory. See registry.h.
 *
 * Raises only at server start. Locks: its own LWLock, briefly. Latches are set and signals sent under that lock,
 * because it keeps the target's process number and pid from being reused. Runs in every process.
 */
#include <algorithm>
#include <csignal>

#include "bgworker/registry_memory.h"
#include "server/clock.h"
#include "server/memory/shared_memory.h"
#include "server/settings.h"

namespace queen
{

constinit Registry *registry = nullptr;

namespace
{

/* earlier failures are forgotten once a process has run this long */
constexpr core::Micros healthy_after = 60 * USECS_PER_SEC;

/* null until claimed; the launcher has no entry */
constinit ProcessRecord *my_record = nullptr;
constinit RegistryEntry *my_entry = nullptr;
constinit ProcessSlot *my_slot = nullptr;

void
lock(LWLockMode mode)
{
	Assert(!LWLockHeldByMe(&registry->lock.lock));
	LWLockAcquire(&registry->lock.lock, mode);
}

void
unlock()
{
	LWLockRelease(&registry->lock.lock);
}

template <typename T>
T
read_locked(const T &field)
{
	lock(LW_SHARED);
	const T copy = field;
	unlock();
	return copy;
}

/* ---- under the lock ---- */

RegistryEntry *
find(Oid database)
{
	Assert(LWLockHeldByMe(&registry->lock.lock));

	const Agenda *agenda = agenda_of(database);

	return agenda != nullptr ? &registry->entries[agenda - agendas().data()] : nullptr;
}

void
ring_workers(RegistryEntry *entry)
{
	for (ProcessRecord &process : entry->processes)
		registry_ring(&process);
}

void
set_state(ProcessRecord *process, WorkerState state)
{
	Assert(LWLockHeldByMeInMode(&registry->lock.lock, LW_EXCLUSIVE));
	process->state = state;
	process->since = GetCurrentTimestamp();
	process->changed = monotonic_now();
}

void
claim(ProcessRecord *process)
{
	Assert(LWLockHeldByMeInMode(&registry->lock.lock, LW_EXCLUSIVE));
	Assert(my_record == nullptr);
	process->pid = MyProcPid;
	process->procno = my_proc_number();
	my_record = process;
	/* every process has a worker slot of the server, so one of these is free */
	my_slot =
		std::ranges::min_element(registry->slots, registry->slots + max_worker_processes, {},
								 [](const ProcessSlot &slot) { return slot.is_taken ? PG_UINT64_MAX : slot.launch; });
	Assert(!my_slot->is_taken);
	process->slot = (int) (my_slot - registry->slots);
	my_slot->is_taken = true;
	my_slot->launch = process->launch;
	my_slot->step_began = 0;
	my_slot->task_count = 0;
}

void
set_own_state(WorkerState state)
{
	set_state(my_record, state);
	my_slot->busy_since = my_record->changed;
	if (my_entry != nullptr)
		registry_ring(&registry->launcher);
}

void
count_failure(ProcessRecord *process)
{
	process->failures++;
	process->rest_until = monotonic_now() + core::back_off(process->failures);
}

/* Convert a delay to a timestamp. */
TimestampTz
time_in(core::Micros next_in)
{
	constexpr core::Micros at_most = 100 * 366 * USECS_PER_DAY;

	return next_in >= at_most ? DT_NOEND : GetCurrentTimestamp() + next_in;
}

/* ---- shared memory ---- */

/* Call visit(entry) under the lock; returns false if the database has no entry. visit must not raise. */
template <typename Visit>
bool
with_entry(Oid database, LWLockMode mode, Visit visit)
{
	lock(mode);
	RegistryEntry *entry = find(database);

	if (entry != nullptr)
		visit(entry);
	unlock();
	return entry != nullptr;
}

Size
size_before_entries()
{
	return offsetof(Registry, slots) + sizeof(ProcessSlot) * (Size) max_worker_processes;
}

Size
measure()
{
	return size_before_entries() + sizeof(RegistryEntry) * (Size) setting_max_databases + PG_CACHE_LINE_SIZE;
}

/* The entries take no physical memory until they are used. */
void
lay_out(void *memory)
{
	Registry *r = (Registry *) CACHELINEALIGN(memory);

	memset((void *) r, 0, size_before_entries());
	r->entries = (RegistryEntry *) ((char *) r + size_before_entries());
	LWLockInitialize(&r->lock.lock, LWLockNewTrancheId("queen_workers"));
	ConditionVariableInit(&r->gone);
}

void
attach(void *memory)
{
	registry = (Registry *) CACHELINEALIGN(memory);
}

} // namespace

const char *
worker_name(WorkerKind kind)
{
	static constexpr const char *names[] = {"keeper", "pulse", "compactor", "launcher"};

	return names[(int) kind];
}

void
registry_ring(const ProcessRecord *process)
{
	Assert(LWLockHeldByMeInMode(&registry->lock.lock, LW_EXCLUSIVE));
	if (process->pid == 0)
		return;
	registry->slots[process->slot].rung++;
	SetLatch(&ProcGlobal->allProcs[process->procno].procLatch);
}

bool
registry_exists()
{
	return registry != nullptr;
}

bool
registry_entry(int index, RegistryEntry *entry)
{
	Assert(index >= 0 && index < std::ssize(agendas()));
	*entry = read_locked(registry->entries[index]);
	return OidIsValid(entry->database);
}

bool
registry_entry_of(Oid database, RegistryEntry *entry)
{
	return with_entry(database, LW_SHARED, [&](const RegistryEntry *found) { *entry = *found; });
}

void
registry_launcher(ProcessRecord *process)
{
	*process = read_locked(registry->launcher);
}

int
registry_tasks(const ProcessRecord *process, TaskRecord *tasks)
{
	const ProcessSlot *slot = &registry->slots[process->slot];
	int count = 0;

	lock(LW_SHARED);
	if ((process->pid != 0 || process->failures > 0) && slot->launch == process->launch)
		count = slot->task_count;
	std::copy_n(slot->tasks, count, tasks);
	unlock();
	return count;
}

/* ---- the launcher ---- */

bool
registry_admit(Oid database)
{
	lock(LW_EXCLUSIVE);

	const Agenda *agenda = agenda_create(database);

	if (agenda != nullptr)
		registry->entries[agenda - agendas().data()] = {database};
	unlock();
	return agenda != nullptr;
}

void
registry_free(int index)
{
	lock(LW_EXCLUSIVE);
	registry->entries[index] = {};
	agendas()[index].database = InvalidOid;
	unlock();
}

void
registry_dismiss(int index, bool dismissed)
{
	RegistryEntry *entry = &registry->entries[index];

	lock(LW_EXCLUSIVE);
	entry->dismissed = dismissed;
	ring_workers(entry);
	unlock();
}

void
registry_end_eviction(int index)
{
	lock(LW_EXCLUSIVE);
	registry->entries[index].evicted = false;
	unlock();
}

uint64
registry_launch(int index, WorkerKind kind)
{
	RegistryEntry *entry = &registry->entries[index];
	ProcessRecord *process = &entry->processes[(int) kind];
	uint64 number;

	lock(LW_EXCLUSIVE);
	/* a database has at most one process of each kind */
	Assert(process->state == WorkerState::absent);
	entry->evicted = false;
	number = ++registry->launches;
	process->launch = number;
	process->pid = 0;
	process->turn_is_over = false;
	set_state(process, WorkerState::starting);
	unlock();
	return number;
}

void
registry_launch_failed(int index, WorkerKind kind, uint64 launch, bool no_slot)
{
	ProcessRecord *process = &registry->entries[index].processes[(int) kind];

	lock(LW_EXCLUSIVE);
	if (process->launch == launch && process->state == WorkerState::starting && process->pid == 0)
	{
		process->launch = ++registry->launches; /* so that a late worker's claim fails */
		set_state(process, WorkerState::absent);
		if (!no_slot)
			count_failure(process);
	}
	unlock();
}

bool
registry_needs_scan()
{
	lock(LW_SHARED);

	bool needs = registry->poke_count > 0 || registry->poke_all;

	for (const RegistryEntry &entry : std::span(registry->entries, agendas().size()))
		needs |= (entry.dismissed || entry.no_extension) && !entry.has_process();
	unlock();
	return needs;
}

int
registry_take_pokes(Oid *databases, bool *all)
{
	int count;

	lock(LW_EXCLUSIVE);
	count = registry->poke_count;
	for (int i = 0; i < count; i++)
		databases[i] = registry->pokes[i];
	*all = registry->poke_all;
	registry->poke_count = 0;
	registry->poke_all = false;
	unlock();
	return count;
}

/* ---- the launcher and workers, about themselves ---- */

extern "C"
{
/* Release this process's record. A nonzero exit code counts as a failure. */
static void
queen_process_exit(int code, Datum)
{
	if (my_record == nullptr || my_record->pid != MyProcPid)
		return;
	lock(LW_EXCLUSIVE);
	if (code == 0 ||
		(my_record->state == WorkerState::running && monotonic_now() - my_record->changed >= healthy_after))
		my_record->failures = 0;
	my_record->pid = 0;
	if (code != 0)
		count_failure(my_record);
	set_own_state(WorkerState::absent);
	/* the keeper stands in for a pulse that has gone */
	if (my_entry != nullptr)
		registry_ring(&my_entry->processes[(int) WorkerKind::keeper]);
	my_slot->is_taken = false;
	my_record = nullptr;
	unlock();
	ConditionVariableBroadcast(&registry->gone);
}
}

bool
registry_claim(const Launch *launch)
{
	RegistryEntry *entry = &registry->entries[launch->index];
	ProcessRecord *process = &entry->processes[(int) launch->kind];
	bool claimed;

	on_shmem_exit(queen_process_exit, (Datum) 0);
	lock(LW_EXCLUSIVE);
	claimed = entry->database == launch->database && process->launch == launch->number &&
			  process->state == WorkerState::starting && process->pid == 0;
	if (claimed)
	{
		claim(process);
		my_entry = entry;
	}
	unlock();
	return claimed;
}

void
registry_claim_launcher()
{
	ProcessRecord *process = &registry->launcher;

	on_shmem_exit(queen_process_exit, (Datum) 0);
	lock(LW_EXCLUSIVE);
	process->launch = ++registry->launches;
	claim(process);
	agenda_claim_launcher();
	set_state(process, WorkerState::running);
	unlock();
}

void
registry_set_state(WorkerState state)
{
	lock(LW_EXCLUSIVE);
	/* from starting to running to leaving; only the exit makes it absent */
	Assert(my_record->pid == MyProcPid && state > my_record->state);
	set_own_state(state);
	my_entry->has_extension |= state == WorkerState::running;
	unlock();
}

void
registry_say_no_extension(uint64 looks)
{
	lock(LW_EXCLUSIVE);
	my_entry->no_extension = my_entry->looks == looks;
	unlock();
}

bool
registry_must_leave()
{
	bool must;

	if (my_entry == nullptr)
		return false;
	lock(LW_SHARED);
	must = my_entry->evicted || my_entry->dismissed;
	unlock();
	return must;
}

bool
registry_turn_is_over()
{
	return read_locked(my_record->turn_is_over);
}

void
registry_pause(WorkerKind kind, core::Micros until)
{
	ProcessRecord *process = &my_entry->processes[(int) kind];

	lock(LW_EXCLUSIVE);
	process->rest_until = Max(process->rest_until, until);
	unlock();
}

void
registry_set_busy(bool busy)
{
	if (busy != (my_slot->busy_since != 0))
		my_slot->busy_since = busy ? monotonic_now() : 0;
}

void
registry_set_step(core::Micros step_began)
{
	my_slot->step_began = step_began;
}

uint64
registry_looks()
{
	return my_entry == nullptr ? 0 : read_locked(my_entry->looks);
}

uint64
registry_rung()
{
	return read_locked(my_slot->rung);
}

void
registry_name_task(int task, const char *name)
{
	Assert(task < max_tasks);
	lock(LW_EXCLUSIVE);
	my_slot->tasks[task] = {};
	strlcpy(my_slot->tasks[task].name, name, sizeof(my_slot->tasks[task].name));
	my_slot->task_count = Max(my_slot->task_count, task + 1);
	unlock();
}

void
registry_task_ran(int task, TimestampTz began, int64 took, core::Micros next_in)
{
	TaskRecord *record = &my_slot->tasks[task];

	Assert(task < my_slot->task_count);
	lock(LW_EXCLUSIVE);
	record->runs++;
	record->last_run = began;
	record->last_took = took;
	record->longest = Max(record->longest, took);
	record->total += took;
	record->next_run = time_in(next_in);
	unlock();
}

void
registry_task_failed(int task, TimestampTz began, int64 took, core::Micros next_in, int sqlstate, const char *message)
{
	TaskRecord *record = &my_slot->tasks[task];

	registry_task_ran(task, began, took, next_in);
	lock(LW_EXCLUSIVE);
	record->errors++;
	record->last_error = began;
	record->last_sqlstate = sqlstate;
	strlcpy(record->last_message, message, sizeof(record->last_message));
	unlock();
}

void
registry_task_next(int task, core::Micros next_in)
{
	lock(LW_EXCLUSIVE);
	my_slot->tasks[task].next_run = time_in(next_in);
	unlock();
}

/* ---- backends ---- */

void
registry_poke(Oid database)
{
	bool known = false;

	lock(LW_EXCLUSIVE);
	for (int i = 0; i < registry->poke_count && !known; i++)
		known = registry->pokes[i] == database;
	if (!known && registry->poke_count < max_pokes)
		registry->pokes[registry->poke_count++] = database;
	else
		registry->poke_all |= !known;
	/* it may be another database by now, or have other settings */
	if (Agenda *agenda = agenda_of(database))
	{
		agenda_note_change(agenda);
		agenda_request(agenda, WorkerKind::keeper);
	}
	registry_ring(&registry->launcher);
	unlock();
}

void
registry_poke_all()
{
	lock(LW_EXCLUSIVE);
	registry->poke_all = true;
	registry_ring(&registry->launcher);
	unlock();
}

void
registry_look(Oid database)
{
	with_entry(database, LW_EXCLUSIVE, [](RegistryEntry *entry) {
		entry->looks++;
		entry->no_extension = false;
		ring_workers(entry);
	});
}

int
registry_evict(Oid database)
{
	int left = 0;

	with_entry(database, LW_EXCLUSIVE, [&](RegistryEntry *entry) {
		entry->evicted = true;
		ring_workers(entry);
		for (const ProcessRecord &process : entry->processes)
			left += process.state != WorkerState::absent;
	});
	return left;
}

void
registry_terminate(Oid database)
{
	with_entry(database, LW_EXCLUSIVE, [](RegistryEntry *entry) {
		for (const ProcessRecord &process : entry->processes)
			if (process.pid != 0)
				(void) kill(process.pid, SIGTERM);
	});
}

ConditionVariable *
registry_gone()
{
	return &registry->gone;
}

void
registry_init()
{
	static constinit const SharedPart part = {"queen workers", 0, lay_out, attach, nullptr, measure};

	shared_memory_join(&part);
}

} // namespace queen
