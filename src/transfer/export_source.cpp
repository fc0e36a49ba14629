/*
 * export_source.cpp: the queue of an export, and a snapshot that sees all of it. See export_source.h.
 *
 * Raises. Locks: only tables, to read. Runs in backends, also on a standby.
 */
#include "transfer/export_source.h"

#include "message/dead_letters.h"
#include "server/tables/rewrites.h"
#include "timer_store/timer_rules.h"

namespace queen
{

namespace
{

constexpr Table common_tables[] = {Table::queues, Table::dead_letters, Table::log_timers, Table::log_timer_rules};
constexpr Table log_tables[] = {Table::log_partitions, Table::log_starts, Table::log_segments,
								Table::log_txns,	   Table::log_groups, Table::log_cursors};
constexpr Table work_tables[] = {Table::messages,	Table::job_keys,  Table::finished_jobs, Table::job_attempts,
								 Table::key_limits, Table::job_steps, Table::job_links};

std::span<const Table>
tables_of(QueueKind kind)
{
	if (kind == QueueKind::log)
		return log_tables;
	return work_tables;
}

/* A timer with a priority is meant for a work queue. Returns whether there is any timer. */
bool
find_kind_of_timers(ExportSource *source, Name name)
{
	IndexScan scan;
	bool found = false;

	index_scan_open(&scan, Table::log_timers, {1, 2, 3}, AccessShareLock, source->snapshot);
	for (index_scan_start(&scan, {&source->queue.tenant, name}); index_scan_next(&scan); found = true)
		if (!slot_attisnull(scan.slot, timer_col_priority + 1))
			source->queue.kind = QueueKind::work;
	index_scan_close(&scan);
	return found;
}

/* A timer may wait for a queue that its firing will create, or have died without it. */
void
find_queue(ExportSource *source, Name name)
{
	const pg_uuid_t *tenant = setting_tenant();
	const DeadChoice letters = {.queue_id = dead_of_no_queue, .tenant = tenant, .queue = name};
	QueueRow *queue = &source->queue;

	source->exists = find_row(
		Table::queues, {queue_col_tenant + 1, queue_col_name + 1}, AccessShareLock, {tenant, name},
		[&](TupleTableSlot *slot) { queue_row_from_slot(slot, queue); }, source->snapshot);
	if (source->exists)
		return;
	*queue = {.kind = QueueKind::log};
	queue->tenant = *tenant;
	queue->name = name_to_cstring(name);

	const bool has_letters = dead_letters_any(&letters, &queue->kind);

	if (!find_kind_of_timers(source, name) && !has_letters &&
		!table_has_row(Table::log_timer_rules, {1, 2, 3}, {tenant, name}, source->snapshot))
		raise_queue_not_found(name);
}

/* Returns the name of a table that has been rewritten since the snapshot, or null. */
const char *
try_open(ExportSource *source, Name name)
{
	if (const char *table = find_rewritten(common_tables, source->snapshot))
		return table;
	find_queue(source, name);
	return find_rewritten(tables_of(source->queue.kind), source->snapshot);
}

} // namespace

void
export_source_open(ExportSource *source, Name name)
{
	source->now = GetCurrentTimestamp();
	source->snapshot = RegisterSnapshot(GetActiveSnapshot());
	/* each attempt keeps its locks, so no table is found twice */
	while (const char *table = try_open(source, name))
	{
		if (IsolationUsesXactSnapshot())
			raise_rewritten(table);
		ereport(NOTICE, (errmsg("table queen.%s was rewritten, so the export takes a new snapshot", table)));
		UnregisterSnapshot(source->snapshot);
		source->now = GetCurrentTimestamp();
		source->snapshot = register_latest_snapshot();
	}
}

/* The locks do not keep out this transaction itself, nor outlast a rollback to a savepoint, as a cursor does. */
void
export_source_check(const ExportSource *source)
{
	for (const auto find : {find_rewritten, find_reindexed})
		for (const auto tables : {std::span<const Table>(common_tables), tables_of(source->queue.kind)})
			if (const char *table = find(tables, source->snapshot))
				raise_rewritten(table);
}

} // namespace queen
