/*
 * history_rows.cpp: rows of queen.history. See history_rows.h.
 *
 * Raises. Locks: the rows that it changes, without waiting. The keeper writes; backends read, also on a standby.
 */
#include "monitor/history_rows.h"

#include "core/bytes.h"
#include "server/memory/containers.h"
#include "server/settings.h"
#include "workqueue/stats/type_table.h"

namespace queen
{

namespace
{

/* Columns of queen.history, from 0. */
enum HistoryColumn : int
{
	history_col_queue_id,
	history_col_series,
	history_col_start_at,
	history_col_minutes,
	history_col_amounts,
	history_col_type = history_col_amounts + (int) history_amounts,
	history_cols,
};

TimestampTz
start_of_step(TimestampTz at, int64 minutes)
{
	const int64 length = minutes * USECS_PER_MINUTE;

	return at - (at % length + length) % length;
}

} // namespace

void
HistoryRow::add(const HistoryRow &later)
{
	for (int i = 0; i < history_amounts; i++)
		amounts[i] = i < history_longest_run	? amounts[i] + later.amounts[i]
					 : i < history_last_backlog ? Max(amounts[i], later.amounts[i])
												: later.amounts[i];
	type = later.type;
}

void
HistoryRow::add(const core::JobTotals &totals)
{
	amounts[history_waits] += totals.waits;
	amounts[history_wait_time] += totals.wait_time;
	amounts[history_runs] += totals.runs;
	amounts[history_run_time] += totals.run_time;
	amounts[history_run_steps] += totals.run_steps;
	amounts[history_longest_run] = Max(amounts[history_longest_run], totals.longest_run);
}

int64
history_series_of_type(Name type)
{
	return (int64) core::load_le<uint64>(type_key(InvalidOid, 0, type).type_hash.bytes) | PG_INT64_MIN;
}

void
history_open(IndexScan *scan, LOCKMODE mode, Snapshot snapshot)
{
	index_scan_open(
		scan, Table::history,
		{history_col_queue_id + 1, history_col_series + 1, history_col_start_at + 1, history_col_minutes + 1}, mode,
		snapshot);
}

HistoryRow
history_read(TupleTableSlot *slot)
{
	slot_getallattrs(slot);

	const auto number = [&](int column) {
		return slot->tts_isnull[column] ? 0 : DatumGetInt64(slot->tts_values[column]);
	};
	HistoryRow row = {{number(history_col_queue_id), number(history_col_series), number(history_col_start_at)},
					  number(history_col_minutes)};

	for (int i = 0; i < history_amounts; i++)
		row.amounts[i] = number(history_col_amounts + i);
	row.type = slot_cstring(slot, history_col_type);
	return row;
}

void
history_writer_open(TableWriter *writer, const IndexScan *scan)
{
	table_writer_open(writer, scan->table, history_cols, true);
}

void
history_write(IndexScan *scan, TableWriter *writer, const HistoryRow &row)
{
	const bool exists = index_scan_first(scan, {row.key.queue_id, row.key.series, row.key.start_at, row.minutes});
	HistoryRow sum = exists ? history_read(scan->slot) : HistoryRow{};
	Datum values[history_cols] = {Int64GetDatum(row.key.queue_id), Int64GetDatum(row.key.series),
								  TimestampTzGetDatum(row.key.start_at), Int64GetDatum(row.minutes)};
	bool nulls[history_cols] = {};

	sum.add(row);
	/* a null takes no space */
	for (int i = 0; i < history_amounts; i++)
	{
		values[history_col_amounts + i] = Int64GetDatum(sum.amounts[i]);
		nulls[history_col_amounts + i] = sum.amounts[i] == 0;
	}
	nulls[history_col_type] = row.type == nullptr;
	if (row.type != nullptr)
		values[history_col_type] = CStringGetTextDatum(row.type);
	if (ItemPointerData tid = scan->slot->tts_tid; exists)
		(void) table_writer_update_unless_locked(writer, &tid, values, nulls);
	else
		(void) table_writer_insert_unless_exists(writer, values, nulls);
}

/* A longer row's parts become old together, so it is mostly written once. */
void
history_coarsen(int64 rows, TimestampTz now)
{
	const TimestampTz expired = start_of_step(now, 24 * 60) - setting_history_days * USECS_PER_DAY;

	for (const HistoryTier &tier : history_tiers)
	{
		const int64 longer = tier.kept != 0 ? (&tier + 1)->minutes : 0;
		const TimestampTz before = setting_history_days == 0 ? DT_NOEND
								   : longer == 0			 ? expired
															 : start_of_step(now - tier.kept, longer);
		LocalHash<HistoryRow, HistoryKey> sums = {};
		TableWriter writer;
		IndexScan scan;

		sums.create("queen history");
		index_scan_open(&scan, Table::history, {history_col_minutes + 1, history_col_start_at + 1}, RowExclusiveLock,
						nullptr, false);
		for (index_scan_start(&scan, {tier.minutes, {key_below, before}}); rows > 0 && index_scan_next(&scan); rows--)
			if (const HistoryRow row = history_read(scan.slot);
				delete_row_unless_locked(scan.table, &scan.slot->tts_tid, scan.snapshot) && longer != 0 &&
				setting_history_days > 0 && row.key.start_at >= expired)
				sums.enter({row.key.queue_id, row.key.series, start_of_step(row.key.start_at, longer)})->add(row);
		index_scan_close(&scan);
		history_open(&scan, RowExclusiveLock);
		history_writer_open(&writer, &scan);
		sums.each([&](HistoryRow *sum) {
			sum->minutes = longer;
			history_write(&scan, &writer, *sum);
		});
		table_writer_close(&writer);
		index_scan_close(&scan);
		sums.destroy();
		CommandCounterIncrement();
	}
}

} // namespace queen
