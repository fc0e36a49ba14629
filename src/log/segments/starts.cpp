/*
 * starts.cpp: rows of queen.log_starts. See starts.h.
 *
 * Raises. No locks but the table's: the partition's lock is the caller's. Runs in backends and workers.
 */
#include "log/segments/starts.h"

#include "log/segments/partition_lock.h"
#include "server/tables/relations.h"

namespace queen
{
void
log_start_find(IndexScan *scan, int64 partition_id, LogStart *start)
{
	*start = {};
	if (index_scan_first(scan, {partition_id}))
	{
		start->offset = slot_int8(scan->slot, start_col_log_start);
		start->last_created_at = slot_int8(scan->slot, start_col_last_created_at);
		start->stored = true;
		start->tid = scan->slot->tts_tid;
		ExecClearTuple(scan->slot);
	}
}

void
log_start_read(int64 partition_id, LogStart *start)
{
	IndexScan scan;

	index_scan_open(&scan, Table::log_starts, {start_col_partition_id + 1}, AccessShareLock);
	log_start_find(&scan, partition_id, start);
	index_scan_close(&scan);
}

void
log_start_write(int64 partition_id, const LogStart *start)
{
	Relation table = open_table(Table::log_starts, RowExclusiveLock);
	Datum values[start_cols];
	bool nulls[start_cols] = {};

	/* only the first row of a new partition is written without the lock */
	Assert(!start->stored || holds_partition_lock(partition_id));
	values[start_col_partition_id] = Int64GetDatum(partition_id);
	values[start_col_log_start] = Int64GetDatum(start->offset);
	values[start_col_last_created_at] = TimestampTzGetDatum(start->last_created_at);
	if (start->stored)
		update_row(table, start->tid, start_cols, values, nulls);
	else
		insert_row(table, start_cols, values, nulls);
	table_close(table, NoLock);
}

} // namespace queen
