/*
 * starts.cpp: rows of queen.log_starts. See starts.h.
 *
 * Raises. No locks but the table's: the partition's lock is the caller's. Runs in backends and workers.
 */
#include "log/segments/starts.h"

#include <array>

#include "log/segments/partition_lock.h"
#include "server/tables/relations.h"

namespace queen
{
LogStart
log_start_of_slot(TupleTableSlot *slot)
{
	return {slot_int8(slot, start_col_log_start), slot_int8(slot, start_col_last_created_at), true, slot->tts_tid};
}

void
log_start_find(IndexScan *scan, int64 partition_id, LogStart *start)
{
	*start = {};
	if (index_scan_first(scan, {partition_id}))
	{
		*start = log_start_of_slot(scan->slot);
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

using StartValues = std::array<Datum, start_cols>;

static StartValues
values_of(int64 partition_id, const LogStart *start)
{
	/* only the first row of a new partition is written without the lock */
	Assert(!start->stored || holds_partition_lock(partition_id));
	return {Int64GetDatum(partition_id), Int64GetDatum(start->offset), TimestampTzGetDatum(start->last_created_at)};
}

static constexpr bool no_nulls[start_cols] = {};

void
log_start_write(int64 partition_id, const LogStart *start)
{
	Relation table = open_table(Table::log_starts, RowExclusiveLock);

	if (start->stored)
		update_row(table, start->tid, start_cols, values_of(partition_id, start).data(), no_nulls);
	else
		insert_row(table, start_cols, values_of(partition_id, start).data(), no_nulls);
	table_close(table, NoLock);
}

void
log_start_write(TableWriter *writer, int64 partition_id, const LogStart *start)
{
	ItemPointerData tid = start->tid;

	if (start->stored)
		table_writer_update(writer, &tid, values_of(partition_id, start).data(), no_nulls);
	else
		table_writer_insert(writer, values_of(partition_id, start).data(), no_nulls);
}

} // namespace queen
