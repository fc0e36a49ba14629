/*
 * recovery.cpp: the log's lines around a recovery to a point in time. See recovery.h.
 *
 * Raises. Locks: AccessShareLock on tables. Runs in the postmaster, the launcher, and processes of its own.
 */
#include "bgworker/recovery.h"

#include <utility>

#include "bgworker/launcher.h"
#include "bgworker/process.h"
#include "server/memory/shared_memory.h"
#include "server/processes/one_shot_worker.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* In shared memory, so that neither a new launcher nor a later crash brings it up again. */
constinit bool *has_recovery_news = nullptr;

/* Without a target, a recovery ends as a failover does, and undoes nothing. */
bool
recovers_to_target()
{
	return recoveryTarget != RECOVERY_TARGET_UNSET &&
		   (access(RECOVERY_SIGNAL_FILE, F_OK) == 0 || access(STANDBY_SIGNAL_FILE, F_OK) == 0);
}

/* Add a line with the first names that the query returns, if there are any. Older versions lack some tables. */
void
append_names(StringInfo list, const char *table, const char *what, const char *query)
{
	const Oid extension = get_extension_oid("queen", true);
	const Oid id = get_relname_relid(table, get_namespace_oid("queen", true));

	/* anybody may have made a view of that name, whose functions would run as a superuser */
	if (!OidIsValid(extension) || !OidIsValid(id) || getExtensionOfObject(RelationRelationId, id) != extension)
		return;

	const char *summary = psprintf(
		"SELECT string_agg(name, ', ') || CASE WHEN max(total) > count(*) THEN ', ...' ELSE '' END "
		"FROM (SELECT name, count(*) OVER () AS total FROM (%s) q (name) ORDER BY 1 LIMIT 20) f HAVING count(*) > 0",
		query);

	if (SPI_execute(summary, true, 1) == SPI_OK_SELECT && SPI_processed == 1)
		appendStringInfo(list, "%s%s: %s.", list->len > 0 ? "\n" : "", what,
						 SPI_getvalue(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1));
}

} // namespace

void
recovery_init()
{
	static constinit const SharedPart part = {"queen recovery", sizeof(bool),
											  [](void *memory) { *(bool *) memory = recovers_to_target(); },
											  attach_to<has_recovery_news>};
	BackgroundWorker worker = launcher_describe("recovery");

	shared_memory_join(&part);
	/* the postmaster's own line would come before the logging collector runs */
	worker.bgw_flags = BGWORKER_SHMEM_ACCESS;
	worker.bgw_start_time = BgWorkerStart_ConsistentState;
	if (recovers_to_target())
		RegisterBackgroundWorker(&worker);
}

bool
recovery_take_news()
{
	return std::exchange(*has_recovery_news, false);
}

void
recovery_log_overdue(Oid database)
{
	if (!one_shot_run("queen recovery", "queen: listing what is overdue", "queen_overdue_main", &database,
					  sizeof(database), database))
		ereport(LOG, (errmsg("queen: no worker slot is free to list what is about to run in database %u", database)));
}

} // namespace queen

void
queen_recovery_main(Datum)
{
	if (strcmp(queen::setting_databases(), "none") != 0)
		ereport(WARNING, (errmsg("queen: timers, cron rules and handlers will run as soon as this recovery ends"),
						  errdetail("They may repeat what the recovery has undone, and expired messages are deleted."),
						  errhint("To hold them, run ALTER SYSTEM SET queen.databases = none, and reload, first.")));
}

void
queen_overdue_main(Datum)
{
	using namespace queen;
	StringInfoData list;

	(void) one_shot_begin();
	(void) SPI_connect();
	initStringInfo(&list);
	append_names(&list, "log_timer_rules", "Cron rules that are due",
				 "SELECT format('%s of queue %s', to_json(timer_key), to_json(queue)) FROM queen.log_timer_rules "
				 "WHERE next_at <= now()");
	append_names(&list, "log_timers", "Timers and delayed messages that are due",
				 "SELECT format('%s for queue %s', count(*), to_json(queue)) FROM queen.log_timers "
				 "WHERE visible_at <= now() AND NOT starts_with(timer_key, chr(1)) GROUP BY queue");
	append_names(&list, "queue_priority_state_shard", "Unfinished jobs, which cron rules may have sent already",
				 "SELECT format('%s in queue %s', sum(ready_count + in_flight_count), to_json(q.name)) "
				 "FROM queen.queue_priority_state_shard JOIN queen.queues q USING (log_id) "
				 "GROUP BY q.name HAVING sum(ready_count + in_flight_count) > 0");
	append_names(&list, "handlers", "Handlers, which get all messages that were waiting",
				 "SELECT format('%s of queue %s', to_json(function_schema || '.' || function_name), to_json(queue)) "
				 "FROM queen.handlers");
	if (list.len > 0)
		ereport(LOG,
				(errmsg("queen: work is about to run in recovered database \"%s\"", get_database_name(MyDatabaseId)),
				 errdetail_internal("%s", list.data),
				 errhint("It waits for as long as queen.databases leaves the database out.")));
	(void) SPI_finish();
	one_shot_end();
}
