/*
 * handler_rows.cpp: rows of queen.handlers. See handler_rows.h.
 *
 * Raises. Locks: LockClass::handlers, for a change. Runs in backends and workers.
 */
#include "handlers/handler_rows.h"

#include "hotlist/xact_notes.h"
#include "server/tables/table_access.h"
#include "server/transactions/locks.h"
#include "timer_store/timer_wakeup.h"
#include "wakeup/gates.h"

namespace queen
{

namespace
{

constexpr int handler_col_step_options = 14; /* unused; dumps of 1.4 name it */
constexpr int handler_columns = 15;

HandlerRow
row_of(TupleTableSlot *slot)
{
	Datum values[handler_columns];
	bool nulls[handler_columns];
	int column = 0;
	const auto next = [&] { return values[column++]; };
	const auto string = [&] { return TextDatumGetCString(next()); };

	read_columns(slot, handler_columns, values, nulls);
	return {.tenant = *DatumGetUUIDP(next()),
			.queue = string(),
			.group = string(),
			.id = DatumGetInt64(next()),
			.schema = string(),
			.function = string(),
			.argument = string(),
			.owner = string(),
			.role = string(),
			.search_path = string(),
			.workers = DatumGetInt32(next()),
			.max_messages = DatumGetInt32(next()),
			.timeout = DatumGetInt64(next()),
			.declared_at = DatumGetTimestampTz(next()),
			.tid = slot->tts_tid};
}

LocalArray<HandlerRow>
read_rows(IndexKeys keys)
{
	LocalArray<HandlerRow> rows = {};
	IndexScan scan;

	index_scan_open(&scan, Table::handlers, {1, 2, 3}, AccessShareLock);
	for (index_scan_start(&scan, keys); index_scan_next(&scan);)
		rows.append(row_of(scan.slot));
	index_scan_close(&scan);
	return rows;
}

void
lock_handlers(const pg_uuid_t *tenant, Name queue)
{
	lock_wait(lock_tag(LockClass::handlers, gate_key_of_name(own_install_id(), tenant, queue.data, queue.size)),
			  ExclusiveLock);
}

} // namespace

LocalArray<HandlerRow>
handlers_read(const pg_uuid_t *tenant, const Name *queue)
{
	return tenant == nullptr ? read_rows({}) : queue == nullptr ? read_rows({tenant}) : read_rows({tenant, *queue});
}

bool
handler_find(const pg_uuid_t *tenant, Name queue, Name group, HandlerRow *row, bool for_update)
{
	if (for_update)
		lock_handlers(tenant, queue);

	const LocalArray<HandlerRow> rows = read_rows({tenant, queue, group});

	if (rows.count > 0)
		*row = rows.items[0];
	return rows.count > 0;
}

void
handler_store(const HandlerRow *row)
{
	const auto string = [](const char *value) { return CStringGetTextDatum(value); };
	const Datum values[handler_columns] = {UUIDPGetDatum(&row->tenant), string(row->queue),
										   string(row->group),			Int64GetDatum(row->id),
										   string(row->schema),			string(row->function),
										   string(row->argument),		string(row->owner),
										   string(row->role),			string(row->search_path),
										   Int32GetDatum(row->workers), Int32GetDatum(row->max_messages),
										   Int64GetDatum(row->timeout), TimestampTzGetDatum(row->declared_at)};
	bool nulls[handler_columns] = {};
	Relation table = open_table(Table::handlers, RowExclusiveLock);

	nulls[handler_col_step_options] = true;
	if (row->tid.ip_posid != InvalidOffsetNumber)
		update_row(table, row->tid, handler_columns, values, nulls);
	else
		insert_row(table, handler_columns, values, nulls);
	CacheInvalidateRelcache(table);
	table_close(table, NoLock);
	handlers_note_change();
}

void
handler_delete(const HandlerRow *row)
{
	Relation table = open_table(Table::handlers, RowExclusiveLock);
	ItemPointerData tid = row->tid;

	delete_row(table, &tid);
	CacheInvalidateRelcache(table);
	table_close(table, NoLock);
	handlers_note_change();
}

int64
handlers_delete_of_queue(const pg_uuid_t *tenant, Name queue)
{
	/* a transaction may drop more queues than it can hold locks */
	if (handlers_read(tenant, &queue).count == 0)
		return 0;
	lock_handlers(tenant, queue);

	const LocalArray<HandlerRow> rows = handlers_read(tenant, &queue);

	for (const HandlerRow &row : rows)
		handler_delete(&row);
	return rows.count;
}

void
handlers_note_change()
{
	xact_notes_tell_event(gate_key(News::notify, own_install_id(), 0));
	/* this starts a pulse at the commit if there is none */
	timer_wakeup_note(GetCurrentTimestamp());
}

} // namespace queen
