/*
 * space_reclaim.cpp: running VACUUM, CLUSTER and REINDEX. See space.h and space.README.md.
 *
 * Locks: those of these commands. It never waits for an exclusive lock on a table, because all callers would wait behind
 * it. Runs in the compactor.
 */
#include "server/clock.h"
#include "server/processes/loading.h"
#include "server/settings.h"
#include "server/transactions/subtransaction.h"
#include "upkeep/space.h"
#include "upkeep/space_plan.h"
#include "upkeep/space_usage.h"

namespace queen
{

namespace
{

/* Callers wait while a table is rewritten. Its size is only an estimate, so the time has a limit, too. */
constexpr int64 max_rewritten_bytes = 4 * megabyte;
constexpr int max_rewrite_ms = 1000;

/* How long to wait for other transactions. A standby, which probably has our settings, must get to report its snapshots. */
int
patience_seconds()
{
	const int reports_every = pg_strtoint32(GetConfigOption("wal_receiver_status_interval", false, false));

	return Max(Min(setting_maintain_interval, 30), 3 * Min(Max(reports_every, 1), 60));
}

/* Run fn in a transaction, but in the caller's memory context. */
template <typename Fn>
void
in_transaction(Fn fn)
{
	const MemoryContext caller = CurrentMemoryContext;

	SetCurrentStatementStartTimestamp();
	StartTransactionCommand();
	PushActiveSnapshot(GetTransactionSnapshot());
	MemoryContextSwitchTo(caller);
	fn();
	/* a command that commits has popped it */
	if (ActiveSnapshotSet())
		PopActiveSnapshot();
	CommitTransactionCommand();
	MemoryContextSwitchTo(caller);
	/* a standby holds our locks until it gets the commit */
	XLogFlush(XactLastCommitEnd);
}

/* Like autovacuum, and unlike a user's command, this passes no hook of another extension and no event trigger. */
void
run_command(const char *command, const char *object)
{
	const char *text = psprintf("%s %s", command, object);

	pgstat_report_activity(STATE_RUNNING, text);
	in_transaction([&] {
		Node *statement = linitial_node(RawStmt, pg_parse_query(text))->stmt;

		if (IsA(statement, VacuumStmt))
			ExecVacuum(make_parsestate(nullptr), castNode(VacuumStmt, statement), true);
		else if (IsA(statement, ReindexStmt))
			ExecReindex(make_parsestate(nullptr), castNode(ReindexStmt, statement), true);
		else
			RemoveRelations(castNode(DropStmt, statement));
	});
}

void
nap(long milliseconds)
{
	(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, milliseconds, PG_WAIT_EXTENSION);
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
}

/* Repeat a transaction until it returns true, or the patience is over. */
template <typename Attempt>
bool
keep_trying(long pause_ms, Attempt attempt)
{
	const int64 end = monotonic_now() + patience_seconds() * USECS_PER_SEC;

	for (bool done = false;; nap(pause_ms))
	{
		in_transaction([&] {
			MemoryContextSwitchTo(CurTransactionContext);
			done = attempt();
		});
		if (done || monotonic_now() >= end)
			return done;
	}
}

/* Commit a transaction, which no snapshot that exists now can see. */
TransactionId
mark_the_present()
{
	TransactionId mark = InvalidTransactionId;

	in_transaction([&] { mark = GetCurrentTransactionId(); });
	return mark;
}

bool
has_no_rows(const char *query)
{
	(void) SPI_connect();

	const bool none = SPI_execute(query, true, 1) == SPI_OK_SELECT && SPI_processed == 0;

	(void) SPI_finish();
	return none;
}

/* Other receivers of WAL replay nothing, or have a logical slot. */
constexpr const char *standbys_query =
	"SELECT FROM pg_stat_replication r LEFT JOIN pg_replication_slots s ON s.active_pid = r.pid, "
	"coalesce(r.backend_xmin, s.xmin) AS reported WHERE r.replay_lsn IS NOT NULL AND s.plugin IS NULL";

/* No feedback tells which locks a standby's sessions hold. On a full disk, cancelling one is the lesser harm. */
bool
may_lock_on_standbys(const TableUsage &usage)
{
	bool may = space_is_always_reclaimed() || usage.disk.is_low();

	in_transaction([&] {
		may = may || (has_no_rows(standbys_query) &&
					  has_no_rows("SELECT FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT active "
								  "AND restart_lsn IS NOT NULL"));
	});
	return may;
}

/* A standby replays exclusive locks, and cancels the queries that are in their way. Wait for those that run now. */
bool
await_standbys()
{
	const TransactionId mark = mark_the_present();

	return keep_trying(
		100, [&] { return has_no_rows(psprintf("%s AND age(reported) >= age('%u'::xid)", standbys_query, mark)); });
}

/* Wait until VACUUM can remove all rows that are deleted now. That includes the wait for standbys. */
bool
await_snapshots(Table which)
{
	const TransactionId mark = mark_the_present();

	return keep_trying(100, [&] {
		Relation table = open_table(which, AccessShareLock);
		const TransactionId oldest = GetOldestNonRemovableTransactionId(table);

		table_close(table, NoLock);
		return TransactionIdFollows(oldest, mark);
	});
}

bool
measure(Table table, TableUsage *usage)
{
	bool measured = false;

	in_transaction([&] {
		measured = try_lock_extension() == ExtensionLock::locked && !loading_now() && table_usage(table, usage);
	});
	return measured;
}

/*
 * A command waits for its lock with a snapshot, for which an administrator's rebuild would wait in turn, and fail. So get
 * the lock first, without one. An error releases it.
 */
void
lock_for_maintenance(LockRelId *table)
{
	const MemoryContext caller = CurrentMemoryContext;

	StartTransactionCommand();
	InvalidateCatalogSnapshot();
	LockRelationIdForSession(table, ShareUpdateExclusiveLock);
	CommitTransactionCommand();
	MemoryContextSwitchTo(caller);
}

bool
fits_on_disk(int64 bytes, const DiskSpace &disk)
{
	return 2 * bytes < disk.free - disk.reserve / 2;
}

/* A dump fails if a table is rewritten after its snapshot: see sql/88_all_tables.sql. */
bool
is_being_dumped()
{
	pgstat_clear_snapshot();
	return !has_no_rows("SELECT FROM pg_stat_activity WHERE datname = current_database() AND backend_xmin IS NOT NULL "
						"AND (application_name = 'pg_dump' OR xact_start < now() - interval '1 s') "
						"AND backend_type = 'client backend'");
}

/* Call it in a subtransaction. It raises 55P03 or 57014 if it gives up. */
void
cluster_briefly(Oid table)
{
	const char *commands = cluster_commands(table);
	ListCell *cell;

	/* a sequential scan would read all the empty pages, and CLUSTER uses the index unless that scan is cheaper */
	for (const char *cost :
		 {"seq_page_cost", "random_page_cost", "cpu_tuple_cost", "cpu_index_tuple_cost", "cpu_operator_cost"})
		(void) set_config_option(cost, "0", PGC_SUSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0, false);
	(void) set_config_option("enable_indexscan", "on", PGC_SUSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0, false);
	/* a wait for a lock, as on the TOAST table, would disarm LOCK_TIMEOUT */
	enable_timeout_after(STATEMENT_TIMEOUT, max_rewrite_ms);
	foreach (cell, pg_parse_query(commands))
	{
		PlannedStmt *plan = makeNode(PlannedStmt);

		plan->commandType = CMD_UTILITY;
		plan->utilityStmt = lfirst_node(RawStmt, cell)->stmt;
		/* a subcommand fires no event trigger */
		standard_ProcessUtility(plan, commands, false, PROCESS_UTILITY_SUBCOMMAND, nullptr, nullptr, None_Receiver,
								nullptr);
		CommandCounterIncrement();
	}
	disable_timeout(STATEMENT_TIMEOUT, true);
	CHECK_FOR_INTERRUPTS();
	if (is_being_dumped())
		ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE), errmsg("a dump has begun")));
}

/* CLUSTER would drop the rows that a damaged primary key lacks. */
bool
key_has_all_rows(Table which)
{
	int64 missing = 0;

	in_transaction([&] {
		Relation table = open_table(which, AccessShareLock);

		(void) RelationGetIndexList(table); /* sets rd_pkindex */
		for (const bool by_key : {false, true})
		{
			SysScanDesc scan = systable_beginscan(table, table->rd_pkindex, by_key && OidIsValid(table->rd_pkindex),
												  GetActiveSnapshot(), 0, nullptr);

			while (systable_getnext(scan) != nullptr)
				missing += by_key ? -1 : 1;
			systable_endscan(scan);
		}
		table_close(table, NoLock);
	});
	return missing == 0;
}

/* Copy the few rows that keep a table from being truncated to a new file. */
void
rewrite_table(const FileUsage &heap)
{
	LockRelId id = {heap.id, MyDatabaseId};

	pgstat_report_activity(STATE_RUNNING, psprintf("CLUSTER %s", heap.name));
	/* autovacuum gives way only to a process that waits for its lock */
	lock_for_maintenance(&id);
	UnlockRelationIdForSession(&id, ShareUpdateExclusiveLock);
	(void) keep_trying(5, [&] {
		if (try_lock_extension() != ExtensionLock::locked || !loading_hold_off() || is_being_dumped() ||
			!ConditionalLockRelationOid(heap.id, AccessExclusiveLock))
			return false;

		ErrorData *error = try_in_subtransaction([&] { cluster_briefly(heap.id); });
		const bool is_late = GetCurrentTimestamp() >= get_timeout_finish_time(STATEMENT_TIMEOUT);

		disable_timeout(STATEMENT_TIMEOUT, false);
		if (error != nullptr && error->sqlerrcode != ERRCODE_LOCK_NOT_AVAILABLE &&
			!(error->sqlerrcode == ERRCODE_QUERY_CANCELED && is_late))
			ReThrowError(error);
		return true;
	});
}

SpaceObstacle
shrink_heap(Table table, TableUsage usage)
{
	/* A session inserts near the page that it used last. Make all ask the free space map, which now offers the front. */
	in_transaction([&] {
		for (const Oid id : {usage.heap.id, usage.toast.id})
			if (OidIsValid(id))
				CacheInvalidateRelcacheByRelid(id);
	});

	const bool has_old_snapshot = !await_snapshots(table);

	/* the end may be empty in spite of a snapshot */
	if (has_old_snapshot && !await_standbys())
		return SpaceObstacle::standby_query;
	run_command("VACUUM (TRUNCATE on, INDEX_CLEANUP on)", usage.heap.name);
	if (has_old_snapshot)
		return SpaceObstacle::snapshot;
	/* the followers of a log would be told that they may have missed messages, because their positions name the file */
	if (table == Table::log_segments || !measure(table, &usage) || !usage.has_sparse_heap())
		return SpaceObstacle::none;

	const int64 used = usage.heap.used + usage.toast.used;

	if (used > max_rewritten_bytes || !fits_on_disk(used + megabyte, usage.disk) || !key_has_all_rows(table))
		return SpaceObstacle::none;
	if (!await_snapshots(table))
		return SpaceObstacle::snapshot;
	rewrite_table(usage.heap);
	return SpaceObstacle::none;
}

/* These commands wait for older transactions, and leave an invalid index if they give up. So wait before they start. */
bool
rebuild_indexes(Table table, const TableUsage &usage)
{
	LocalArray<const char *> sparse = {};
	LockRelId id = {usage.heap.id, MyDatabaseId};

	for (const FileUsage &index : usage.indexes)
		if (index.is_sparse && fits_on_disk(index.used, usage.disk))
			sparse.append(index.name);
	if (sparse.count + usage.leftovers.count == 0)
		return true;
	if (!await_snapshots(table))
		return false;
	lock_for_maintenance(&id);
	for (const char *name : usage.leftovers)
		run_command("DROP INDEX CONCURRENTLY IF EXISTS", name);
	for (const char *name : sparse)
		run_command("REINDEX INDEX CONCURRENTLY", name);
	UnlockRelationIdForSession(&id, ShareUpdateExclusiveLock);
	return true;
}

/* Otherwise the first VACUUM that empties an index page would need space, perhaps when none is left. */
void
extend_free_space_maps(const TableUsage &usage)
{
	for (const FileUsage &file : usage.indexes)
		if (Relation index = file.size >= megabyte / 8 ? try_open_to_measure(file.id) : nullptr)
		{
			const BlockNumber last = RelationGetNumberOfBlocks(index) - 1;

			if (get_index_isvalid(file.id) && disk_space(index->rd_rel->reltablespace).free >= megabyte / 4)
				RecordPageWithFreeSpace(index, last, GetRecordedFreeSpace(index, last));
			relation_close(index, AccessShareLock);
		}
}

SpaceObstacle
work_on(Table table, SpaceWork work)
{
	SpaceObstacle obstacle = SpaceObstacle::none;
	TableUsage before;
	TableUsage usage;

	if (!measure(table, &before))
		return SpaceObstacle::in_use;
	if (work == SpaceWork::shrink && !may_lock_on_standbys(before))
		return SpaceObstacle::standby;
	/* at autovacuum's pace, so that checkpoints keep up with its WAL */
	SetConfigOption("vacuum_cost_delay", disk_watch_wal() != WalRoom::ample ? "2ms" : nullptr, PGC_SUSET,
					PGC_S_SESSION);
	if (before.disk.is_low())
		in_transaction([&] { extend_free_space_maps(before); });
	/* VACUUM may have to extend the free space and visibility maps */
	disk_reserve_rescue();
	run_command("VACUUM (TRUNCATE off, INDEX_CLEANUP on)", before.heap.name);
	if (work == SpaceWork::vacuum)
		return obstacle;
	if (before.has_sparse_heap())
		obstacle = shrink_heap(table, before);

	/* after the truncation, because a rebuild reads the whole table twice */
	if (obstacle == SpaceObstacle::none && measure(table, &usage) && !rebuild_indexes(table, usage))
		obstacle = SpaceObstacle::snapshot;
	if (!measure(table, &usage))
		return SpaceObstacle::in_use;
	if (usage.size < before.size)
		ereport(LOG, (errmsg("table %s was shrunk from %s to %s", usage.heap.name, size_in_words(before.size),
							 size_in_words(usage.size))));
	return obstacle == SpaceObstacle::none && usage.is_bloated() ? SpaceObstacle::in_use : obstacle;
}

SpaceObstacle
attempt(Table table, SpaceWork work)
{
	const MemoryContext caller = CurrentMemoryContext;
	volatile SpaceObstacle obstacle = SpaceObstacle::error;

	PG_TRY();
	{
		ErrorContextCallback context = {
			error_context_stack, [](void *) { errcontext("reclaiming the space of a table of queen"); }, nullptr};

		error_context_stack = &context;
		obstacle = work_on(table, work);
		error_context_stack = context.previous;
	}
	PG_CATCH();
	{
		/* the launcher needs our slot, or an administrator wants us to stop */
		if (geterrcode() == ERRCODE_QUERY_CANCELED)
			PG_RE_THROW();
		HOLD_INTERRUPTS();
		/* giving way is no error, and queen.list_problems() reports it if it lasts */
		if (geterrcode() == ERRCODE_LOCK_NOT_AVAILABLE || geterrcode() == ERRCODE_T_R_DEADLOCK_DETECTED)
			obstacle = SpaceObstacle::in_use;
		else
			EmitErrorReport();
		AbortOutOfAnyTransaction();
		MemoryContextSwitchTo(caller);
		FlushErrorState();
		RESUME_INTERRUPTS();
	}
	PG_END_TRY();
	return obstacle;
}

} // namespace

void
space_reclaim()
{
	const MemoryContext caller = CurrentMemoryContext;

	SetConfigOption("lock_timeout", psprintf("%ds", patience_seconds()), PGC_SUSET, PGC_S_OVERRIDE);
	/* a rebuild waits for the snapshot of DDL that waits for the rebuild, and the first to notice that fails */
	SetConfigOption("deadlock_timeout", "1ms", PGC_SUSET, PGC_S_OVERRIDE);
	SetConfigOption("log_lock_waits", "off", PGC_SUSET, PGC_S_OVERRIDE);
	/* parallel workers would exceed queen.max_workers */
	SetConfigOption("max_parallel_maintenance_workers", "0", PGC_SUSET, PGC_S_OVERRIDE);
	/* commands that commit keep their state there */
	PortalContext = AllocSetContextCreate(TopMemoryContext, "queen compactor", ALLOCSET_DEFAULT_SIZES);
	MemoryContextSwitchTo(PortalContext);
	for (int i = 0; i < (int) Table::count && disk_watch_wal() != WalRoom::none; i++)
	{
		const auto table = (Table) i;
		SpaceWork work = SpaceWork::none;

		in_transaction([&] {
			if (try_lock_extension() == ExtensionLock::locked)
				work = space_work_take(table);
		});
		if (work == SpaceWork::none)
			continue;

		const SpaceObstacle obstacle = attempt(table, work);

		in_transaction([&] {
			if (try_lock_extension() == ExtensionLock::locked)
				space_work_ended(table, work, obstacle);
		});
		MemoryContextReset(PortalContext);
	}
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(PortalContext);
	PortalContext = nullptr;
}

} // namespace queen
