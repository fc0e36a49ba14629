/*
 * launcher.cpp: scans the databases, starts missing workers and dismisses unwanted ones. See README.md.
 *
 * Raises in its task. Locks: pg_database, AccessShareLock; that of evict.h, conditionally; the registry's. Runs in the
 * launcher, which is connected to no database.
 */
#include "bgworker/launcher.h"

#include "bgworker/evict.h"
#include "bgworker/process.h"
#include "server/memory/containers.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* catches direct updates of pg_database, which no hook reports */
constexpr core::Micros rescan_interval = 60 * USECS_PER_SEC;
/* for a launch whose handle was lost */
constexpr core::Micros launch_timeout = 10 * USECS_PER_SEC;
/* for a launch that the postmaster has not started yet */
constexpr core::Micros launch_poll_interval = USECS_PER_SEC;
/* limits the keepers that check for the extension at the same time */
constexpr int max_starting = 4;

struct Wanted
{
	Oid database;
	NameData name;
};

/* databases where a keeper found no extension, and that were not poked since */
constinit List *without_extension = NIL;

/* the handles of this launcher's launches, by registry entry and kind */
constinit BackgroundWorkerHandle **handles = nullptr;

constinit bool logged_no_slot = false;

BackgroundWorkerHandle **
handle_of(int index, WorkerKind kind)
{
	return &handles[index * kinds_of_database + (int) kind];
}

void
remember_no_extension(Oid database)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

	without_extension = list_append_unique_oid(without_extension, database);
	MemoryContextSwitchTo(caller);
}

/* ---- which databases are to have workers ---- */

/* The names of queen.databases; empty: all. */
List *
named_databases()
{
	List *names = NIL;

	/* the setting was checked when it was set */
	(void) SplitIdentifierString(pstrdup(setting_databases()), ',', &names);
	return names;
}

bool
is_named(const List *names, const char *name)
{
	const ListCell *cell;

	if (names == NIL)
		return true;
	foreach (cell, names)
		if (strcmp((const char *) lfirst(cell), name) == 0)
			return true;
	return false;
}

LocalArray<Wanted>
wanted_databases()
{
	List *names = named_databases();
	Relation rel = table_open(DatabaseRelationId, AccessShareLock);
	TableScanDesc scan = table_beginscan_catalog(rel, 0, nullptr);
	LocalArray<Wanted> wanted = {};
	HeapTuple tuple;

	while ((tuple = heap_getnext(scan, ForwardScanDirection)) != nullptr)
	{
		const FormData_pg_database *row = (const FormData_pg_database *) GETSTRUCT(tuple);

		if (row->datistemplate || !row->datallowconn || is_invalid_database(row) ||
			!is_named(names, NameStr(row->datname)))
			continue;
		wanted.append({row->oid, row->datname});
	}
	table_endscan(scan);
	table_close(rel, AccessShareLock);
	return wanted;
}

bool
contains(const LocalArray<Wanted> &wanted, Oid database)
{
	for (const Wanted &item : wanted)
		if (item.database == database)
			return true;
	return false;
}

/* ---- launches ---- */

bool
all_absent(const RegistryEntry *entry)
{
	for (const ProcessRecord &process : entry->processes)
		if (process.state != WorkerState::absent)
			return false;
	return true;
}

/* The fields that all three kinds of process share. */
BackgroundWorker
describe_worker(WorkerKind kind)
{
	BackgroundWorker worker = {};

	(void) snprintf(worker.bgw_type, sizeof(worker.bgw_type), "queen %s", worker_name(kind));
	(void) snprintf(worker.bgw_function_name, sizeof(worker.bgw_function_name), "queen_%s_main", worker_name(kind));
	strlcpy(worker.bgw_library_name, "queen", sizeof(worker.bgw_library_name));
	worker.bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION;
	worker.bgw_start_time = BgWorkerStart_RecoveryFinished;
	return worker;
}

/* Ask the postmaster for a worker and keep the handle. Returns false if there is no free slot. */
bool
register_worker(int index, WorkerKind kind, const Wanted *database, uint64 number)
{
	const Launch launch = {database->database, index, kind, number};
	BackgroundWorkerHandle **handle = handle_of(index, kind);
	BackgroundWorkerHandle *fresh = nullptr;
	BackgroundWorker worker = describe_worker(kind);
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
	bool registered;

	(void) snprintf(worker.bgw_name, sizeof(worker.bgw_name), "queen %s: %s", worker_name(kind),
					NameStr(database->name));
	/* the launcher restarts it if it is still wanted */
	worker.bgw_restart_time = BGW_NEVER_RESTART;
	worker.bgw_notify_pid = MyProcPid;
	memcpy(worker.bgw_extra, &launch, sizeof(launch));
	registered = RegisterDynamicBackgroundWorker(&worker, &fresh);
	MemoryContextSwitchTo(caller);
	if (*handle != nullptr)
		pfree(*handle);
	*handle = registered ? fresh : nullptr;
	return registered;
}

/* Start a worker, unless a session is about to drop, copy, rename or move the database. */
void
launch(int index, WorkerKind kind, const Wanted *database)
{
	if (!may_launch(database->database))
		return; /* that transaction pokes us when it ends */
	/* it may have been dropped since the scan */
	AcceptInvalidationMessages();
	if (SearchSysCacheExists1(DATABASEOID, ObjectIdGetDatum(database->database)))
	{
		const uint64 number = registry_launch(index, kind);
		const bool no_slot = !register_worker(index, kind, database, number);

		if (no_slot)
			registry_launch_failed(index, kind, number, true);
		if (no_slot && !logged_no_slot)
			ereport(
				LOG,
				(errmsg("queen: no slot for a background worker in database \"%s\"", NameStr(database->name)),
				 errdetail("The launch will be retried. pg_stat_queen_workers shows which workers are waiting."),
				 errhint("Increase max_worker_processes: queen needs one, and two for each database that has it.")));
		logged_no_slot = no_slot;
	}
	end_launching(database->database);
}

/* Check on a worker that was launched but has not started. Returns when to check again. */
core::Micros
check_launch(int index, WorkerKind kind, const ProcessRecord *process, core::Micros now)
{
	BackgroundWorkerHandle *handle = *handle_of(index, kind);
	pid_t pid;

	if (handle != nullptr)
	{
		if (GetBackgroundWorkerPid(handle, &pid) == BGWH_STOPPED)
			registry_launch_failed(index, kind, process->launch, false);
		return now + launch_poll_interval;
	}
	if (now >= process->changed + launch_timeout)
		registry_launch_failed(index, kind, process->launch, false);
	return process->changed + launch_timeout;
}

/* Launch a worker if it is absent and its back-off is over. Returns when to check again. */
core::Micros
ensure_worker(int index, WorkerKind kind, const Wanted *database, const RegistryEntry *entry, core::Micros now)
{
	const ProcessRecord *process = &entry->processes[(int) kind];

	if (process->state == WorkerState::starting && process->pid == 0)
		return check_launch(index, kind, process, now);
	if (process->state != WorkerState::absent)
		return core::never;
	if (now < process->rest_until)
		return process->rest_until;
	launch(index, kind, database);
	return core::never;
}

/* ---- the task ---- */

/* A database that was poked may have the extension now. */
void
take_pokes()
{
	Oid databases[max_pokes];
	bool all;
	const int count = registry_take_pokes(databases, &all);

	for (int i = 0; i < count; i++)
		without_extension = list_delete_oid(without_extension, databases[i]);
	if (all)
	{
		list_free(without_extension);
		without_extension = NIL;
	}
}

/* Dismiss unwanted workers. Once they have exited, free the entries that are unwanted or lack the extension. */
void
dismiss_unwanted(const LocalArray<Wanted> &wanted)
{
	ListCell *cell;
	RegistryEntry entry;

	for (int index = 0; index < registry_capacity(); index++)
	{
		if (!registry_entry(index, &entry))
			continue;
		const bool is_wanted = contains(wanted, entry.database);

		if (entry.no_extension)
			remember_no_extension(entry.database);
		if (all_absent(&entry) && (!is_wanted || entry.no_extension))
			registry_free(index);
		else if (entry.dismissed == is_wanted)
			registry_dismiss(index, !is_wanted);
	}
	/* the oid may be reused */
	foreach (cell, without_extension)
		if (!contains(wanted, lfirst_oid(cell)))
			without_extension = foreach_delete_current (without_extension, cell);
}

int
starting_keepers()
{
	RegistryEntry entry;
	int starting = 0;

	for (int index = 0; index < registry_capacity(); index++)
		starting +=
			registry_entry(index, &entry) && entry.processes[(int) WorkerKind::keeper].state == WorkerState::starting;
	return starting;
}

/* Bring the running workers in line with the databases that should have them. */
core::Micros
reconcile(core::Micros now)
{
	core::Micros next = now + rescan_interval;
	LocalArray<Wanted> wanted;
	int starting;

	take_pokes();
	wanted = wanted_databases();
	dismiss_unwanted(wanted);
	starting = starting_keepers();
	for (const Wanted *database = wanted.begin(); database != wanted.end(); database++)
	{
		RegistryEntry entry;
		int index;

		CHECK_FOR_INTERRUPTS();
		if (list_member_oid(without_extension, database->database))
			continue;
		/* each starting keeper wakes us when it is done */
		if (!registry_entry_of(database->database, &entry) && starting >= max_starting)
			continue;
		index = registry_admit(database->database);
		if (index < 0 || !registry_entry(index, &entry) || entry.dismissed)
			continue;
		if (entry.processes[(int) WorkerKind::keeper].state == WorkerState::absent)
			starting++;
		next = Min(next, ensure_worker(index, WorkerKind::keeper, database, &entry, now));
		if (entry.processes[(int) WorkerKind::keeper].state == WorkerState::running)
			next = Min(next, ensure_worker(index, WorkerKind::pulse, database, &entry, now));
		if (registry_entry(index, &entry))
			for (const ProcessRecord &process : entry.processes)
				if (process.state == WorkerState::absent && process.rest_until > now)
					next = Min(next, process.rest_until);
	}
	return next;
}

constexpr Task tasks[] = {
	{"databases", TaskNeeds::transaction, false, [] { return true; }, reconcile},
};

} // namespace

void
launcher_init()
{
	BackgroundWorker worker = describe_worker(WorkerKind::launcher);

	if (!process_shared_preload_libraries_in_progress || IsBinaryUpgrade)
		return;
	strlcpy(worker.bgw_name, "queen launcher", sizeof(worker.bgw_name));
	worker.bgw_restart_time = 1;
	RegisterBackgroundWorker(&worker);
}

} // namespace queen

void
queen_launcher_main(Datum)
{
	using namespace queen;

	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, die);
	registry_claim_launcher();
	BackgroundWorkerUnblockSignals();
	BackgroundWorkerInitializeConnection(nullptr, nullptr, 0);
	pgstat_report_appname(MyBgworkerEntry->bgw_type);
	loop_pin_settings();
	handles = (BackgroundWorkerHandle **) MemoryContextAllocZero(
		TopMemoryContext, sizeof(BackgroundWorkerHandle *) * (Size) (registry_capacity() * kinds_of_database));
	loop_run(WorkerKind::launcher, tasks, 0);
}
