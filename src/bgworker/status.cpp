/*
 * status.cpp: queen.status(), what is installed and how it runs.
 *
 * Raises. Locks: the registry's, shared, for copies. Runs in backends, also on a standby.
 */
#include "bgworker/status.h"

#include <algorithm>

#include "bgworker/registry.h"
#include "bgworker/shortages.h"
#include "hotlist/pool.h"
#include "limits/shared_ledger.h"
#include "log/push/dedup_memory.h"
#include "monitor/attendance.h"
#include "monitor/published.h"
#include "monitor/queue_problems.h"
#include "queue/quotas.h"
#include "server/calls/result_rows.h"
#include "server/catalog_version.h"
#include "server/processes/agenda.h"
#include "server/processes/handler_slots.h"
#include "server/processes/loading.h"
#include "server/processes/worker_budget.h"
#include "server/settings.h"
#include "server/tables/relations.h"
#include "upkeep/retention_watch.h"

namespace queen
{

namespace
{

constexpr const char *preload_hint = "Add queen to shared_preload_libraries and restart the server.";

const char *
slots_hint()
{
	return worker_slots_taken() >= max_worker_processes
			   ? "Increase max_worker_processes, on standbys first: queen needs at least two, and works best with four."
			   : "Increase queen.max_workers, and reload the configuration.";
}

/* What to do about a worker that is not running. */
const char *
worker_hint(const char *state)
{
	if (strcmp(state, "running") == 0)
		return nullptr;
	if (strcmp(state, "no slot") == 0)
		return slots_hint();
	if (strcmp(state, "evicted") == 0)
		return "This database is being dropped, copied, renamed or moved. The worker restarts afterwards.";
	if (strcmp(state, "resting") == 0)
		return "The worker has failed. See the server's log for the reason, and pg_stat_queen_workers for its restart.";
	if (agenda_here() == nullptr && std::ssize(agendas()) == setting_max_databases && agenda_of(InvalidOid) == nullptr)
		return "Increase queen.max_databases, and restart the server.";
	return "Workers start automatically, except in templates and in databases that queen.databases excludes.";
}

const char *
state_here(WorkerKind kind)
{
	RegistryEntry entry;

	return registry_entry_of(MyDatabaseId, &entry) ? process_state(&entry, &entry.processes[(int) kind]) : "absent";
}

void
put_worker(StatusItems *items, WorkerKind kind, const char *detail)
{
	const char *state = state_here(kind);

	if (RegistryEntry entry; strcmp(state, "running") == 0 && registry_entry_of(MyDatabaseId, &entry) &&
							 entry.processes[(int) kind].pid == 0)
		detail = psprintf("%s It has no process of its own at the moment.", detail);
	items->append({worker_name(kind), state, detail, worker_hint(state)});
}

void
put_slots(StatusItems *items, bool has_launcher)
{
	const int taken = worker_slots_taken();
	RegistryEntry entry;
	int waiting = !has_launcher;
	const int handlers = handler_slots_read(InvalidOid).count;
	int own = has_launcher + handlers;

	for (int index = 0; index < std::ssize(agendas()); index++)
		if (registry_entry(index, &entry))
			for (const ProcessRecord &process : entry.processes)
			{
				own += process.pid != 0;
				waiting += process.waiting_since != 0 && strcmp(process_state(&entry, &process), "no slot") == 0;
			}

	const bool enough = waiting == 0 && taken < max_worker_processes;

	items->append(
		{"worker_slots", enough ? "enough" : "exhausted",
		 psprintf(
			 "%d of %d are taken, and %d workers wait for one, in all databases. queen has %d, and takes at most %d.%s",
			 taken, max_worker_processes, waiting, own, worker_budget(),
			 handlers > 0 ? psprintf(" Handlers use %d of those.", handlers) : ""),
		 enough		   ? nullptr
		 : waiting > 0 ? slots_hint()
					   : "Increase max_worker_processes: the first pop of a consumer group needs one for a moment."});
}

void
put_workers(StatusItems *items)
{
	ProcessRecord launcher;
	const char *obstacle;
	bool never_started;

	if (!registry_exists() || RecoveryInProgress())
	{
		const char *state = registry_exists() ? "standby" : "not preloaded";

		items->append({"workers", state,
					   "Clean-up and timers run only if you call queen.maintain() and queen.fire_timers().",
					   registry_exists() ? "They start when the standby is promoted." : preload_hint});
		return;
	}
	registry_launcher(&launcher);
	never_started = launcher.since == 0;
	items->append({worker_name(WorkerKind::launcher), never_started ? "no slot" : process_state(nullptr, &launcher),
				   "Starts the others, in all databases.",
				   never_started							? slots_hint()
				   : launcher.state == WorkerState::running ? nullptr
															: "The postmaster restarts it after a second."});
	if (loading_now())
		items->append({"workers", "waiting",
					   "A session has loaded rows into queen's tables, as pg_restore does, and may load more.",
					   "Workers resume when it ends. pg_locks shows its pid at an advisory lock with objsubid 20832."});
	put_worker(items, WorkerKind::keeper, "Cleans up in this database.");
	put_worker(items, WorkerKind::pulse, "Wakes consumers and delivers timers in this database.");
	put_slots(items, !never_started);
	obstacle = never_started ? "no slot" : state_here(WorkerKind::pulse);
	if (setting_timers && strcmp(obstacle, "running") != 0 &&
		(agenda_here() == nullptr || agenda_here()->attendant == 0))
		items->append({"timers", "stopped", "No timer fires in this database: its queen pulse is not running.",
					   worker_hint(obstacle)});
}

/* What the configuration has switched off, and a clean-up that is on but behind. */
void
put_switches(StatusItems *items)
{
	if (!setting_preloaded())
		return;
	if (!setting_timers)
		items->append({"timers", "off", "Timers fire only if you call queen.fire_timers().",
					   "Set queen.timers = on and reload the configuration."});
	if (setting_maintain_interval == 0)
		items->append({"cleaning", "off", "Old messages are deleted only if you call queen.maintain().",
					   "Set queen.maintain_interval above 0 and reload the configuration."});
	else if (const TimestampTz since = retention_behind_since(); since != 0)
		items->append(
			{"cleaning", "behind",
			 psprintf("Messages of a log queue have been due for deletion for %s.",
					  duration_in_words(GetCurrentTimestamp() - since)),
			 "Look for errors and locked partitions in the server's log. If there are none, push in larger batches, or raise queen.max_workers if databases take turns."});
	if (!hotlist_exists())
		items->append({"hotlist", "off", "Pops look for work in the tables: slower with many partitions.",
					   "Set queen.hotlist_size above 0 and restart the server."});
	else if (!setting_hotlist)
		items->append({"hotlist", "off", "Pops look for work in the tables: slower with many partitions.",
					   "Set queen.hotlist = on."});
}

/* The state of queues, as far as it is known. */
void
put_state(StatusItems *items)
{
	const char *detail = "The state of queues, for pg_stat_queen_queues and pg_stat_queen_groups.";
	CollectorRecord record;
	int64 left_out;

	(void) published_record(own_install_id(), &record);
	left_out = record.left_out_queues + record.left_out_groups;
	if (record.failing)
		items->append(
			{"state", "failing", detail, "pg_stat_queen_collector and the server's log say why, and since when."});
	else if (!published_has_slot())
		items->append({"state", "no room", "The system has refused dynamic shared memory for this database.",
					   "Make room in /dev/shm."});
	else if (left_out > 0)
		items->append({"state", "incomplete",
					   psprintf("%lld queues and %lld groups are left out.", (long long) record.left_out_queues,
								(long long) record.left_out_groups),
					   shortage_state_hint()});
	else if (!setting_preloaded())
		items->append({"state", "by hand", "queen.collect() collects it for the session that calls it.", preload_hint});
	else if (RecoveryInProgress())
		items->append({"state", "standby", "Only queen.collect() collects it here, and no events are counted.",
					   "Monitor queues on the primary."});
	else if (setting_collect_interval == 0)
		items->append({"state", "off", detail, "Set queen.collect_interval to have it collected."});
	else
		items->append({"state", record.collected_at == 0 ? "none yet" : "collected", detail, nullptr});
}

/* This tenant's work queues and groups whose messages have waited for a minute, and that nobody consumes from. */
void
put_consumers(StatusItems *items)
{
	Collection state = published_collection(own_install_id());
	const char *first = nullptr;
	int count = 0;
	const auto has_waited = [&](const QueueState &queue, const Gauges &gauges) {
		return !queue.paused && gauges.oldest_ready <= state.now - USECS_PER_MINUTE &&
			   memcmp(&queue.tenant, setting_tenant(false), UUID_LEN) == 0;
	};

	attendance_count(&state);
	for (const QueueState &queue : state.queues)
		if (queue.kind == QueueKind::work && queue.consumers == 0 &&
			std::ranges::any_of(queue.gauges, [&](const Gauges &gauges) { return has_waited(queue, gauges); }) &&
			count++ == 0)
			first = psprintf("queue \"%s\"", queue.name);
	for (const GroupState &group : state.groups)
		if (group.consumers == 0 && !group.paused && has_waited(state.queues.items[group.queue], group.gauges) &&
			count++ == 0)
			first = psprintf("group \"%s\" of queue \"%s\"", group.name, state.queues.items[group.queue].name);
	if (count > 0)
		items->append(
			{"consumers", "missing",
			 psprintf("Work queues and groups with waiting messages and no consumer: %d, such as %s.", count, first),
			 "Start their workers. See the column consumers of pg_stat_queen_queues and pg_stat_queen_groups."});
}

/* Only when there is something to say. */
void
put_limits(StatusItems *items)
{
	const int overflows = ledger_overflows(own_install_id());

	if (overflows > 0)
		items->append({"limits", "overflowing",
					   psprintf("Queues or groups whose keys, leases or rates did not fit into memory in the last five "
								"minutes: %d. Their limits hold, and deliveries take longer.",
								overflows),
					   "Increase queen.limits_size, and restart the server."});
}

/* The same. */
void
put_dedup(StatusItems *items)
{
	const KeyMemoryState state = key_memory_state();

	if (state.full_at != 0)
		items->append(
			{"dedup", "overflowing",
			 psprintf(
				 "Dedup keys of log queues did not fit into memory at %s. In use: %lld kB, for %lld "
				 "partitions. A queue does not get the last eighth, nor its new partitions the last quarter. Duplicates are still rejected, and pushes with keys take longer.",
				 timestamptz_to_str(state.full_at), (long long) state.used_bytes / 1024, (long long) state.partitions),
			 "Shorten the dedup_window of busy queues, or increase queen.dedup_size and restart the server. Allow 8 bytes for each key within the window, and 4 kB for each partition."});
}

/* The same. */
void
put_tables(StatusItems *items)
{
	const char *added = added_columns();

	if (added != nullptr)
		items->append({"tables", "altered", psprintf("Columns that are not the extension's: %s.", added),
					   "A dump with these columns cannot be restored into a new database. Drop them, or create the "
					   "extension and add them there before pg_restore."});
}

} // namespace

StatusItems
status_of_installation()
{
	StatusItems items = {};

	if (const char *older = older_catalog_version())
		items.append({"extension", older, "New functions are missing, and libraries that need them do not start.",
					  older_catalog_hint});
	items.append({"preload", setting_preloaded() ? "on" : "off",
				  setting_preloaded()
					  ? "The library is in shared_preload_libraries."
					  : "There is no hot-list and there are no background workers. Everything else works.",
				  setting_preloaded() ? nullptr : preload_hint});
	put_workers(&items);
	put_switches(&items);
	put_state(&items);
	put_limits(&items);
	put_dedup(&items);
	put_tables(&items);
	return items;
}

/* queen.stat_dedup() returns record. Unlike queen.status(), it waits for no table, so an exporter can use it. */
SQL_FUNCTION(queen_stat_dedup)
{
	const KeyMemoryState state = key_memory_state();

	return make_row(fcinfo, {state.bytes, state.used_bytes, state.partitions, state.full_at != 0});
}

/* queen.status() returns setof (item, state, detail, hint) */
SQL_FUNCTION(queen_status)
{
	const char *newer = describe_newer_catalog();

	InitMaterializedSRF(fcinfo, 0);
	put_row(fcinfo, {"version", library_version(), psprintf("built for PostgreSQL %s", PG_MAJORVERSION), nullptr});
	if (newer != nullptr)
	{
		put_row(fcinfo, {"library", "too old", newer, newer_catalog_hint});
		return (Datum) 0;
	}
	if (const char *older = older_catalog_version(); older != nullptr && !tables_are_served())
	{
		put_row(fcinfo, {"extension", older, "The library cannot use these tables. Calls fail, and workers are idle.",
						 older_catalog_hint});
		return (Datum) 0;
	}

	StatusItems items = status_of_installation();

	put_consumers(&items);
	shortages_put_status(&items);
	for (const StatusItem &item : items)
		put_row(fcinfo, {item.item, item.state, item.detail, item.hint});
	put_row(fcinfo, {"tenant", DatumGetCString(DirectFunctionCall1(uuid_out, UUIDPGetDatum(setting_tenant(false)))),
					 "The setting queen.tenant of this session.", nullptr});
	put_row(fcinfo, {"queues", psprintf("%lld", (long long) count_queues(setting_tenant(false))),
					 "Queues of this tenant.", nullptr});
	put_row(fcinfo, {"auto_create", setting_auto_create ? "on" : "off",
					 setting_auto_create ? "A first push creates its queue."
										 : "A push to a queue that does not exist is an error.",
					 nullptr});
	put_row(fcinfo,
			{"flush_timeout", psprintf("%d ms", setting_flush_timeout),
			 "Maximum wait for each lock while a commit writes its messages.",
			 setting_flush_timeout == 0 ? "Set queen.flush_timeout: 0 lets a commit wait without a bound." : nullptr});
	return (Datum) 0;
}

} // namespace queen
