/*
 * space_problems.cpp: the problems of disk space. See space_problems.h.
 *
 * Raises. Locks: those of upkeep/space_usage.cpp. Runs in backends.
 */
#include "monitor/space_problems.h"

#include "server/clock.h"
#include "upkeep/space_plan.h"
#include "upkeep/space_usage.h"

namespace queen
{

namespace
{

/* Autovacuum is starved if it misses so many turns. */
constexpr int64 missed_naptimes = 10;

struct Advice
{
	const char *cause;
	const char *remedy; /* null: shrink it by hand */
};

const char *
repack_advice(const char *table)
{
	StringInfoData database;

	/* for a shell, within single quotes */
	initStringInfo(&database);
	for (const char *c = get_database_name(MyDatabaseId); *c != '\0'; c++)
		if (*c == '\'')
			appendStringInfoString(&database, "'\\''");
		else
			appendStringInfoChar(&database, *c);
	return psprintf("VACUUM FULL returns the space, but stops the queues while it runs. To avoid that, create the "
					"extension pg_repack, and run: pg_repack --no-kill-backend --table=%s --dbname='%s'",
					table, database.data);
}

Advice
advice_for(SpaceObstacle obstacle, const char *table)
{
	switch (obstacle)
	{
		case SpaceObstacle::none:
			break;
		case SpaceObstacle::standby_query:
			return {"Shrinking it could cancel a query on a standby.",
					"The space is returned after that query has ended. pg_stat_queen_storage names the standby."};
		case SpaceObstacle::standby:
			return {"It is not shrunk automatically, because that would cancel the transactions that have read it on a "
					"standby. If no standby reads queen's tables, set queen.reclaim_space = always.",
					nullptr};
		case SpaceObstacle::snapshot:
			return {"A long transaction keeps it from being shrunk.",
					"The space is returned after that transaction has ended. pg_stat_queen_storage names it."};
		case SpaceObstacle::in_use:
			return {"It could not be truncated, because it has rows at its end, or transactions were using it all the "
					"time.",
					repack_advice(table)};
		case SpaceObstacle::error:
			return {"The last attempt to shrink it failed; the server's log says why.", nullptr};
	}
	return {"A background worker returns the space once the table is quiet.", nullptr};
}

void
add_bloat(LocalArray<Problem> *problems, const TableUsage &usage, const TableWatch &watch)
{
	const char *name = usage.heap.name;
	const Advice advice =
		space_is_reclaimed()
			? advice_for(watch.obstacle, name)
			: Advice{"Returning it automatically needs preloading, queen.reclaim_space and queen.maintain_interval."};

	problems->append(
		{space_is_reclaimed() && watch.obstacle == SpaceObstacle::none ? Severity::notice : Severity::warning, "bloat",
		 psprintf("Table %s is mostly empty space", name),
		 psprintf("About %s of its %s are unused. %s", size_in_words(usage.waste), size_in_words(usage.size),
				  advice.cause),
		 advice.remedy != nullptr
			 ? advice.remedy
			 : psprintf("Run VACUUM (TRUNCATE, INDEX_CLEANUP) %1$s and REINDEX TABLE CONCURRENTLY %1$s. If rows at its "
						"end remain, %2$s",
						name, repack_advice(name))});
}

void
add_starved_vacuum(LocalArray<Problem> *problems, const TableUsage &usage, const TableWatch &watch)
{
	const char *name = usage.heap.name;
	const int64 waited =
		watch.dead_since != 0 && watch.vacuums == usage.vacuums ? monotonic_now() - watch.dead_since : 0;

	if (!usage.has_many_dead_rows() ||
		(usage.has_autovacuum && waited < missed_naptimes * autovacuum_naptime * USECS_PER_SEC))
		return;
	problems->append(
		{Severity::warning, "vacuum_starved", psprintf("Table %s is not being vacuumed", name),
		 psprintf("It has %lld dead rows, and %s.", (long long) usage.dead_rows,
				  usage.has_autovacuum ? psprintf("no vacuum has finished for %s", duration_in_words(waited))
									   : "autovacuum is off"),
		 psprintf("Run VACUUM %s. %s", name,
				  usage.has_autovacuum
					  ? "If pg_stat_progress_vacuum shows that all workers are busy, increase autovacuum_max_workers."
					  : "Turn on autovacuum, for the server and for the table.")});
}

} // namespace

void
space_problems_find(LocalArray<Problem> *problems)
{
	DiskSpace full = {};

	for (int i = 0; i < (int) Table::count && !RecoveryInProgress(); i++)
	{
		const TableWatch watch = space_watch((Table) i);
		TableUsage usage;

		if (!table_usage((Table) i, &usage))
			continue;
		if (usage.disk.is_low())
			full = usage.disk;
		if (usage.is_bloated() && watch.busy_counts < 2)
			add_bloat(problems, usage, watch);
		add_starved_vacuum(problems, usage, watch);
	}
	if (full.is_low())
		problems->append(
			{Severity::critical, "disk_full", "The disk is full",
			 psprintf("It has %s free, and the last %s are reserved for consumers. New messages may be refused.",
					  size_in_words(full.free), size_in_words(full.reserve)),
			 "Let consumers catch up, purge a queue, or add disk space."});
}

} // namespace queen
