/*
 * databases.cpp: scans the databases, admits new ones to the registry and dismisses unwanted ones. See README.md.
 *
 * Raises. Locks: pg_database, AccessShareLock; that of evict.h, conditionally; the registry's. Runs in the launcher.
 */
#include "bgworker/databases.h"

#include <algorithm>

#include "bgworker/evict.h"
#include "bgworker/recovery.h"
#include "bgworker/registry.h"
#include "bgworker/timer_file.h"
#include "monitor/published.h"
#include "server/settings.h"
#include "workqueue/counts/repair_requests.h"

namespace queen
{

namespace
{

/* catches direct updates of pg_database, which no hook reports */
constexpr core::Micros rescan_interval = 60 * USECS_PER_SEC;

struct Database
{
	Oid oid;
};
using DatabaseSet = LocalHash<Database, Oid>;

/* databases where a worker found no extension, and that were not poked since */
constinit DatabaseSet without_extension = {};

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

DatabaseSet
wanted_databases(const List *names)
{
	Relation rel = table_open(DatabaseRelationId, AccessShareLock);
	TableScanDesc scan = table_beginscan_catalog(rel, 0, nullptr);
	DatabaseSet wanted = {};
	HeapTuple tuple;

	wanted.create("queen wanted databases");
	while ((tuple = heap_getnext(scan, ForwardScanDirection)) != nullptr)
	{
		const FormData_pg_database *row = (const FormData_pg_database *) GETSTRUCT(tuple);

		if (row->datistemplate || !row->datallowconn || is_invalid_database(row) ||
			!is_named(names, NameStr(row->datname)))
			continue;
		(void) wanted.enter(row->oid);
	}
	table_endscan(scan);
	table_close(rel, AccessShareLock);
	return wanted;
}

/* A database that was poked may have the extension now. */
void
take_pokes()
{
	Oid databases[max_pokes];
	bool all;
	const int count = registry_take_pokes(databases, &all);

	if (all)
		without_extension.destroy();
	if (without_extension.table == nullptr)
		without_extension.create("queen databases without the extension", TopMemoryContext);
	for (int i = 0; i < count; i++)
		without_extension.remove(databases[i]);
}

/* Dismiss unwanted workers. Once they have exited, free the entry if it is unwanted or lacks the extension. */
void
review_entry(int index, const RegistryEntry &entry, bool is_wanted)
{
	if ((!is_wanted || entry.no_extension) && !entry.has_process())
	{
		registry_free(index);
		if (entry.no_extension)
			(void) without_extension.enter(entry.database);
		/* stop showing state that will not be refreshed, and free its memory and that of pending repairs */
		if (entry.has_extension)
		{
			published_forget(entry.database);
			repair_requests_forget(entry.database);
		}
	}
	else if (entry.dismissed == is_wanted)
		registry_dismiss(index, !is_wanted);
	else if (entry.evicted && may_launch(entry.database))
	{
		registry_end_eviction(index);
		end_launching(entry.database);
	}
}

/* What the last keepers have foreseen depends on these settings. */
void
follow_settings()
{
	static constinit uint64 before = 0;
	uint64 now = 0;

	for (const char *name : {"queen.collect_interval", "queen.hotlist_reseed_interval", "queen.maintain_interval",
							 "queen.partition_expiry", "queen.reclaim_space", "queen.timers"})
	{
		const char *value = GetConfigOption(name, false, false);

		now = hash_bytes_extended((const unsigned char *) value, (int) strlen(value), now);
	}
	if (now != before)
		for (Agenda &agenda : agendas())
			agenda_request(&agenda, WorkerKind::keeper);
	before = now;
}

} // namespace

core::Micros
databases_scan(core::Micros now)
{
	static constinit bool was_full = false;
	const bool is_first = agendas().empty();
	bool is_full = false;
	bool is_settled = true;
	RegistryEntry entry;

	take_pokes();
	follow_settings();

	/* before any worker starts, and also where the setting holds them */
	if (recovery_take_news())
		wanted_databases(NIL).each([](const Database *database) { recovery_log_overdue(database->oid); });

	DatabaseSet wanted = wanted_databases(named_databases());

	/* the oid may be reused */
	without_extension.each([&](const Database *database) {
		if (wanted.find(database->oid) == nullptr)
			without_extension.remove(database->oid);
	});
	for (int index = 0; index < std::ssize(agendas()); index++)
		if (registry_entry(index, &entry))
		{
			review_entry(index, entry, wanted.find(entry.database) != nullptr);
			wanted.remove(entry.database);
			is_settled &= entry.has_extension;
		}
	wanted.each([&](const Database *database) {
		if (is_full || without_extension.find(database->oid) != nullptr)
			return;
		is_full = !registry_admit(database->oid);
		is_settled &= is_full;
	});
	if (is_first)
		timer_file_load();
	if (is_full && is_settled && !was_full)
		ereport(LOG, (errmsg("queen: background workers serve only %d databases", setting_max_databases),
					  errhint("Increase queen.max_databases, and restart the server.")));
	was_full = is_full && is_settled;
	/* for the task that starts the workers */
	SetLatch(MyLatch);
	return now + (is_full && !is_settled ? USECS_PER_SEC : rescan_interval);
}

} // namespace queen
