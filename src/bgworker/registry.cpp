/*
 * registry.cpp: the background processes in shared memory. See registry.h.
 *
 * Raises only at server start. Locks: its own LWLock, briefly. Latches are set and signals sent under that lock,
 * because it keeps the target's process number and pid from being reused. Runs in every process.
 */
#include "bgworker/registry.h"

#include <csignal>

#include "server/clock.h"
#include "server/memory/shared_memory.h"
#include "server/processes/keeper_presence.h"

namespace queen
{

namespace
{

/* earlier failures are forgotten once a process has run this long */
constexpr core::Micros healthy_after = 60 * USECS_PER_SEC;

struct Registry
{
	int capacity;
	LWLockPadded lock;
	ConditionVariable gone;
	uint64 launches;
	ProcessRecord launcher;
	Oid pokes[max_pokes];
	int poke_count;
	bool poke_all;
	RegistryEntry entries[FLEXIBLE_ARRAY_MEMBER];
};

constinit Registry *registry = nullptr;

/* null until claimed; the launcher has no entry */
constinit ProcessRecord *my_record = nullptr;
constinit RegistryEntry *my_entry = nullptr;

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
	for (int i = 0; i < registry->capacity; i++)
		if (registry->entries[i].database == database)
			return &registry->entries[i];
	return nullptr;
}

void
ring(ProcessRecord *process)
{
	Assert(LWLockHeldByMeInMode(&registry->lock.lock, LW_EXCLUSIVE));
	process->rung++;
	if (process->pid != 0)
		SetLatch(&ProcGlobal->allProcs[process->procno].procLatch);
}

void
ring_workers(RegistryEntry *entry)
{
	for (ProcessRecord &process : entry->processes)
		ring(&process);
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
	process->task_count = 0;
	my_record = process;
}

/* Change this process's state. Other folders see a keeper as present while it is running. */
void
set_own_state(WorkerState state)
{
	set_state(my_record, state);
	if (my_entry == nullptr)
		return;
	if (my_record == &my_entry->processes[(int) WorkerKind::keeper])
		keeper_presence_set((int) (my_entry - registry->entries),
							state == WorkerState::running ? my_entry->database : InvalidOid);
	ring(&registry->launcher);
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

/* Make a keeper ask its tasks whether they have work. */
void
ring_keeper(Oid database)
{
	with_entry(database, LW_EXCLUSIVE, [](RegistryEntry *entry) { ring(&entry->processes[(int) WorkerKind::keeper]); });
}

Size
measure()
{
	return offsetof(Registry, entries) + sizeof(RegistryEntry) * (Size) max_worker_processes + PG_CACHE_LINE_SIZE;
}

void
lay_out(void *memory)
{
	Registry *r = (Registry *) CACHELINEALIGN(memory);

	memset((void *) r, 0, measure() - PG_CACHE_LINE_SIZE);
	r->capacity = max_worker_processes;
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
	static constexpr const char *names[] = {"keeper", "pulse", "launcher"};

	return names[(int) kind];
}

const char *
process_state(const RegistryEntry *entry, const ProcessRecord *process)
{
	static constexpr const char *names[] = {"absent", "starting", "running", "leaving"};

	if (process->state != WorkerState::absent)
		return names[(int) process->state];
	if (entry != nullptr && entry->evicted)
		return "evicted";
	if (process->no_slot)
		return "no slot";
	return process->rest_until > monotonic_now() ? "resting" : "absent";
}

bool
registry_exists()
{
	return registry != nullptr;
}

int
registry_capacity()
{
	return registry->capacity;
}

bool
registry_entry(int index, RegistryEntry *entry)
{
	Assert(index >= 0 && index < registry->capacity);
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

/* ---- the launcher ---- */

int
registry_admit(Oid database)
{
	RegistryEntry *entry;

	lock(LW_EXCLUSIVE);
	entry = find(database);
	if (entry == nullptr)
	{
		entry = find(InvalidOid);
		if (entry != nullptr)
			*entry = {database};
	}
	unlock();
	return entry == nullptr ? -1 : (int) (entry - registry->entries);
}

void
registry_free(int index)
{
	lock(LW_EXCLUSIVE);
	registry->entries[index] = {};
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
	if (kind == WorkerKind::keeper)
		entry->no_extension = false;
	process->launch = number;
	process->pid = 0;
	process->no_slot = false;
	process->task_count = 0;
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
		process->no_slot = no_slot;
		/* the keeper stands in for a pulse without a slot */
		ring(&registry->entries[index].processes[(int) WorkerKind::keeper]);
		set_state(process, WorkerState::absent);
		count_failure(process);
	}
	unlock();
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
	claim(process);
	process->launch = ++registry->launches;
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

uint64
registry_looks()
{
	return my_entry == nullptr ? 0 : read_locked(my_entry->looks);
}

uint64
registry_rung()
{
	return read_locked(my_record->rung);
}

void
registry_name_task(int task, const char *name)
{
	Assert(task < max_tasks);
	lock(LW_EXCLUSIVE);
	my_record->tasks[task] = {};
	strlcpy(my_record->tasks[task].name, name, sizeof(my_record->tasks[task].name));
	my_record->task_count = Max(my_record->task_count, task + 1);
	unlock();
}

void
registry_task_ran(int task, TimestampTz began, int64 took, core::Micros next_in)
{
	TaskRecord *record = &my_record->tasks[task];

	Assert(task < my_record->task_count);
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
	TaskRecord *record = &my_record->tasks[task];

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
	my_record->tasks[task].next_run = time_in(next_in);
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
	ring(&registry->launcher);
	unlock();
}

void
registry_poke_all()
{
	lock(LW_EXCLUSIVE);
	registry->poke_all = true;
	ring(&registry->launcher);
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
	keeper_presence_set_waker(ring_keeper);
}

} // namespace queen
