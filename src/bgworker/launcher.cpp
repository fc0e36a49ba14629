/*
 * launcher.cpp: starts and stops workers, as core/turns decides. See README.md.
 *
 * Raises in its tasks. Locks: that of evict.h, conditionally; the registry's. Runs in the launcher, which is connected to
 * no database.
 */
#include "bgworker/launcher.h"

#include <algorithm>

#include "bgworker/databases.h"
#include "bgworker/evict.h"
#include "bgworker/handler_launch.h"
#include "bgworker/placeholders.h"
#include "bgworker/process.h"
#include "bgworker/recovery.h"
#include "bgworker/timer_file.h"
#include "server/memory/containers.h"
#include "server/processes/clock_history.h"
#include "server/processes/worker_budget.h"
#include "server/tables/disk_reserve.h"
#include "server/tables/wal_room.h"

namespace queen
{

namespace
{

/* for a launch of the previous launcher, whose handle was lost */
constexpr core::Micros launch_timeout = 10 * USECS_PER_SEC;
/* after the postmaster has refused a worker */
constexpr core::Micros slot_retry_interval = 100 * 1000;
/* Once others have taken every slot, one is kept for so long. It covers parallel queries that run each night. */
constexpr core::Micros slot_hold_time = 25 * USECS_PER_HOUR;
/* while a worker is leaving */
constexpr core::Micros hurry_interval = 100 * 1000;
/* on a full disk; autovacuum writes a quarter of a segment in that time */
constexpr core::Micros wal_look_interval = 100 * 1000;

/* A launch whose worker slot the postmaster has not freed yet. */
struct Child
{
	Launch launch;
	BackgroundWorkerHandle *handle;
};

constinit LocalArray<Child> children = {};
constinit core::TurnHistory history = {};

/* The workers that fitted when the postmaster last refused one. */
constinit struct
{
	int room;
	core::Micros until;
	bool is_logged;
} refusal = {};

BackgroundWorker
describe_child(const char *kind, const char *database)
{
	BackgroundWorker worker = launcher_describe(kind);

	(void) snprintf(worker.bgw_name, sizeof(worker.bgw_name), "queen %s: %s", kind, database);
	worker.bgw_notify_pid = MyProcPid;
	return worker;
}

/* Ask the postmaster for a worker and keep the handle. Returns false if there is no free slot. */
bool
register_worker(const char *name, int index, WorkerKind kind)
{
	children.reserve(children.count + 1, TopMemoryContext);

	Child child = {{agendas()[index].database, index, kind, registry_launch(index, kind)}};
	BackgroundWorker worker = describe_child(worker_name(kind), name);

	memcpy(worker.bgw_extra, &child.launch, sizeof(Launch));

	const bool registered = placeholders_register(&worker, &child.handle);

	if (registered)
		children.append(child);
	else
		registry_launch_failed(index, kind, child.launch.number, true);
	return registered;
}

/* With fewer slots than its budget, queen shares those that it has. */
void
note_refusal(const char *database, int taken)
{
	if (taken == 0 && !refusal.is_logged)
		ereport(LOG, (errmsg("queen: no slot for a background worker in database \"%s\"", database),
					  errdetail("The launch will be retried. pg_stat_queen_workers shows which workers are waiting."),
					  errhint("Increase max_worker_processes: queen needs at least two.")));
	refusal = {taken, monotonic_now() + slot_retry_interval, taken == 0};
}

/* Call start(name of the database), unless a session is about to drop, copy, rename or move the database. */
template <typename Start>
void
launch(Oid database, int taken, Start start)
{
	const MemoryContext caller = CurrentMemoryContext;

	StartTransactionCommand();

	const bool is_free = may_launch(database);

	/* it may have been dropped since the scan */
	AcceptInvalidationMessages();
	/* the transaction that is responsible pokes us when it ends */
	if (const char *name = get_database_name(database); !is_free || name == nullptr)
		(void) registry_evict(database);
	else if (start(name))
		refusal.is_logged = false;
	else
		note_refusal(name, taken);
	registry_set_starved(refusal.is_logged);
	CommitTransactionCommand();
	MemoryContextSwitchTo(caller);
}

/* Forget the workers whose slots are free again. Returns how many others have left the registry. */
int
reap_children()
{
	RegistryEntry entry;
	int exiting = 0;
	int kept = 0;
	pid_t pid;

	for (const Child &child : children)
	{
		const Launch &of = child.launch;

		if (GetBackgroundWorkerPid(child.handle, &pid) == BGWH_STOPPED)
		{
			registry_launch_failed(of.index, of.kind, of.number, false);
			pfree(child.handle);
			continue;
		}
		exiting += !registry_entry(of.index, &entry) || entry.processes[(int) of.kind].launch != of.number ||
				   entry.processes[(int) of.kind].state == WorkerState::absent;
		children.items[kept++] = child;
	}
	children.count = kept;
	return exiting;
}

/* Look after a worker that may be slow to start or to leave. Returns when to look again. */
core::Micros
watch_worker(int index, WorkerKind kind, core::Micros now)
{
	RegistryEntry entry;

	(void) registry_entry(index, &entry);

	const ProcessRecord &process = entry.processes[(int) kind];

	if (process.pid == 0 && now >= process.changed + launch_timeout &&
		std::ranges::none_of(children, [&](const Child &child) { return child.launch.number == process.launch; }))
		registry_launch_failed(index, kind, process.launch, false);
	registry_hurry(index, kind, now);
	return process.turn_is_over ? now + hurry_interval : process.pid == 0 ? now + USECS_PER_SEC : core::never;
}

/* The slots that must be ours at any time, so that whatever falls due can start. */
int
slots_to_keep(std::span<const core::TurnDatabase> databases)
{
	const bool allows_handlers = setting_handlers && worker_budget_allows_handlers();
	int slots = 0;

	for (Size i = 0; i < databases.size(); i++)
		if (databases[i].is_known)
			slots = Max(slots, allows_handlers && agendas()[i].has_handlers ? max_placeholders : 1);
	return slots;
}

/* Start or stop one worker. */
core::Micros
take_turns(core::Micros now)
{
	const std::span databases((core::TurnDatabase *) palloc(sizeof(core::TurnDatabase) * agendas().size()),
							  agendas().size());
	core::Micros next = registry_survey(databases, now);
	/* after the survey, so that a worker that exits in between is counted twice, rather than not at all */
	const int exiting = reap_children();
	int room = worker_budget() - 1;
	int taken = exiting;

	for (int index = 0; index < std::ssize(databases); index++)
		for (int kind = 0; kind < kinds_of_database; kind++)
			if (databases[index].workers[kind].has_process())
			{
				taken++;
				next = std::min(next, watch_worker(index, (WorkerKind) kind, now));
			}
	if (taken <= 1 && (now < refusal.until || worker_slots_taken() >= max_worker_processes))
		history.holds_until = now + slot_hold_time;
	if (now < refusal.until)
	{
		room = Min(room, refusal.room);
		next = Min(next, refusal.until);
	}

	const HandlerPlan handlers = handler_launch_plan(databases, room, taken, now);

	taken += handlers.taken;
	next = Min(next, handlers.again);
	if (handlers.next != nullptr && (taken < handlers.room || handlers.is_spare))
	{
		launch(handlers.next->database, taken,
			   [&](const char *name) { return handler_launch(handlers, describe_child("handler", name)); });
		return 0;
	}

	const int own_room = (handlers.next != nullptr ? handlers.room - 1 : room) - handlers.taken;
	const core::TurnMove move =
		core::turns_next(databases, Max(own_room, now < refusal.until ? 0 : 1), exiting, now, &history);

	/* the database that found no slot may be gone, and no other may need one for an hour */
	if (move.action == core::TurnMove::none && room > 0 && refusal.is_logged)
	{
		refusal.is_logged = false;
		registry_set_starved(false);
		return 0;
	}
	if (move.action == core::TurnMove::none && handlers.next == nullptr &&
		!placeholders_keep(slots_to_keep(databases) - taken))
		next = Min(next, now + slot_retry_interval);
	if (move.action == core::TurnMove::none)
		return room == 0 ? next : Min(next, move.again);
	if (move.action == core::TurnMove::start)
		launch(agendas()[move.database].database, taken,
			   [&](const char *name) { return register_worker(name, (int) move.database, move.kind); });
	else
		registry_end_turn((int) move.database, move.kind);
	return 0;
}

core::Micros
watch_clock(core::Micros now)
{
	(void) clock_history_update();
	return now + clock_look_interval;
}

/* Writers that find WAL short of room wake us. A compactor cannot look for itself during a VACUUM. */
core::Micros
watch_wal(core::Micros now)
{
	static constinit uint32 recyclings = 0;
	static constinit core::Micros recycled_at = 0;
	const bool is_full = !disk_allows_checkpoint();
	const WalRoom room = disk_watch_wal();

	/* ever more rarely: a checkpoint makes writers log whole pages again, and what has filled the disk may take each piece */
	if (room != WalRoom::none && !is_full)
		recyclings = 0;
	else if (now >= recycled_at + core::back_off(recyclings))
	{
		if (is_full)
			(void) std::ranges::any_of(agendas(),
									   [](const Agenda &of) { return disk_reserve_give_piece(of.database); });
		else
			wal_room_recycle();
		recyclings++;
		recycled_at = now;
	}
	for (int index = 0; room == WalRoom::none && index < std::ssize(agendas()); index++)
		registry_interrupt(index, WorkerKind::compactor);
	return now + (room == WalRoom::ample ? clock_look_interval : wal_look_interval);
}

/* Runs after each wakeup, but writes at most once a second. */
core::Micros
save_timers(core::Micros now)
{
	static constinit core::Micros not_before = 0;

	if (now < not_before)
		return not_before;
	not_before = now + USECS_PER_SEC;
	timer_file_save();
	return now + clock_look_interval;
}

constexpr Task launcher_tasks[] = {
	{"databases", TaskNeeds::transaction, false, registry_needs_scan, databases_scan},
	{"turns", TaskNeeds::nothing, false, [] { return true; }, take_turns},
	{"system clock", TaskNeeds::nothing, false, nullptr, watch_clock},
	{"timer file", TaskNeeds::nothing, false, [] { return true; }, save_timers},
	{"WAL", TaskNeeds::nothing, false, [] { return true; }, watch_wal},
};

} // namespace

BackgroundWorker
launcher_describe(const char *kind)
{
	BackgroundWorker worker = {};

	(void) snprintf(worker.bgw_type, sizeof(worker.bgw_type), "queen %s", kind);
	(void) snprintf(worker.bgw_function_name, sizeof(worker.bgw_function_name), "queen_%s_main", kind);
	strlcpy(worker.bgw_name, worker.bgw_type, sizeof(worker.bgw_name));
	strlcpy(worker.bgw_library_name, "queen", sizeof(worker.bgw_library_name));
	worker.bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION;
	worker.bgw_start_time = BgWorkerStart_RecoveryFinished;
	worker.bgw_restart_time = BGW_NEVER_RESTART;
	return worker;
}

void
launcher_init()
{
	BackgroundWorker worker = launcher_describe(worker_name(WorkerKind::launcher));

	if (!process_shared_preload_libraries_in_progress || IsBinaryUpgrade)
		return;
	worker.bgw_restart_time = 1;
	RegisterBackgroundWorker(&worker);
	recovery_init();
	placeholders_init();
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
	before_shmem_exit([](int, Datum) { timer_file_save(); }, (Datum) 0);
	loop_run(WorkerKind::launcher, launcher_tasks, 0);
}
