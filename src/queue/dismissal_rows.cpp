/*
 * dismissal_rows.cpp: rows of queen.dismissals. See dismissal_rows.h.
 */
#include "queue/dismissal_rows.h"

#include "server/tables/table_access.h"

namespace queen
{

static void
open_dismissals(IndexScan *scan, LOCKMODE mode)
{
	index_scan_open(scan, Table::dismissals, {1, 2}, mode);
}

static DismissalRow
dismissal_row_of(TupleTableSlot *slot)
{
	return {slot_int8(slot, 0),	   slot_int8(slot, 1),	  slot_int8(slot, 2), slot_int8(slot, 3),
			slot_cstring(slot, 4), slot_cstring(slot, 5), slot->tts_tid,	  row_is_own(slot)};
}

LocalArray<DismissalRow>
dismissal_rows_read(IndexKeys keys)
{
	LocalArray<DismissalRow> rows = {};
	IndexScan scan;

	open_dismissals(&scan, AccessShareLock);
	for (index_scan_start(&scan, keys); index_scan_next(&scan);)
		rows.append(dismissal_row_of(scan.slot));
	index_scan_close(&scan);
	return rows;
}

DismissalRow
dismissal_row_lock(int64 queue_id, int64 key)
{
	DismissalRow row;
	IndexScan scan;

	open_dismissals(&scan, RowExclusiveLock);
	if (!find_and_lock_row(scan.table, scan.index, {queue_id, key}, LockTupleExclusive,
						   [&](TupleTableSlot *slot) { row = dismissal_row_of(slot); }))
		row = {queue_id, key};
	index_scan_close(&scan);
	return row;
}

bool
dismissal_row_store(const DismissalRow &row)
{
	const Datum values[] = {Int64GetDatum(row.queue_id), Int64GetDatum(row.key),		TimestampTzGetDatum(row.at),
							Int64GetDatum(row.weight),	 CStringGetTextDatum(row.code), CStringGetTextDatum(row.text)};
	const bool nulls[lengthof(values)] = {};
	Relation table = open_table(Table::dismissals, RowExclusiveLock);
	bool is_stored = true;

	if (ItemPointerIsValid(&row.tid))
		update_row(table, row.tid, lengthof(values), values, nulls);
	else
		is_stored = insert_row_unless_exists(table, lengthof(values), values, nulls);
	table_close(table, NoLock);
	return is_stored;
}

void
dismissal_row_delete(int64 queue_id, int64 key)
{
	IndexScan scan;

	open_dismissals(&scan, RowExclusiveLock);
	if (index_scan_first(&scan, {queue_id, key}))
		(void) delete_row_unless_locked(scan.table, &scan.slot->tts_tid, scan.snapshot);
	index_scan_close(&scan);
	CommandCounterIncrement();
}

} // namespace queen
