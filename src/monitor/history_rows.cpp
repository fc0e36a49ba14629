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

constexpr int64 day = 24 * 60;

/* Rows of so many minutes are merged into longer ones once they are older than `kept`. */
struct Tier
{
	int64 minutes;
	int64 kept;
	int64 longer; /* 0: they are deleted */
};

/* queen.throughput shows any minute of a day. Only types have quarters, and what 1.4 has left. */
constexpr Tier tiers[] = {{15, USECS_PER_DAY, 60}, {1, USECS_PER_DAY, 60}, {60, 7 * USECS_PER_DAY, day}, {day}};
constexpr Tier minutes_of_types = {1, USECS_PER_HOUR, 15};

/* Move or delete up to so many rows that begin in this time. Returns how many it has read. */
int64
coarsen_tier(const Tier &tier, TimestampTz from, TimestampTz before, TimestampTz now, int64 max_rows)
{
	const bool moves = tier.longer != 0 && setting_history_days > 0;
	const TimestampTz kept_from = history_kept_from(now);
	LocalHash<HistoryRow, HistoryKey> sums = {};
	TableWriter writer;
	IndexScan scan;
	int64 read = 0;

	sums.create("queen history");
	index_scan_open(&scan, Table::history, {history_col_minutes + 1, history_col_start_at + 1}, RowExclusiveLock,
					nullptr, false);
	for (index_scan_start(&scan, {tier.minutes, {key_from, from}}); read < max_rows && index_scan_next(&scan); read++)
	{
		const HistoryRow row = history_read(scan.slot);

		if (row.key.start_at >= before)
			break;
		if (&tier == &minutes_of_types && row.key.series >= 0)
			continue;
		if (delete_row_unless_locked(scan.table, &scan.slot->tts_tid, scan.snapshot) && moves &&
			row.key.start_at >= kept_from)
			sums.enter({row.key.queue_id, row.key.series, start_of_step(row.key.start_at, tier.longer)})->add(row);
	}
	index_scan_close(&scan);
	history_open(&scan, RowExclusiveLock);
	history_writer_open(&writer, &scan);
	sums.each([&](HistoryRow *sum) {
		sum->minutes = tier.longer;
		history_write(&scan, &writer, *sum);
	});
	table_writer_close(&writer);
	index_scan_close(&scan);
	sums.destroy();
	CommandCounterIncrement();
	return read;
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
	if (key.series < 0)
	{
		amounts[history_completed] += totals.completed;
		amounts[history_failed] += totals.failed;
		amounts[history_dead] += totals.dead;
	}
	amounts[history_waits] += totals.waits;
	amounts[history_wait_time] += totals.wait_time;
	amounts[history_runs] += totals.runs;
	amounts[history_run_time] += totals.run_time;
	amounts[history_run_steps] += totals.run_steps;
	amounts[history_longest_run] = Max(amounts[history_longest_run], totals.longest_run);
}

int64
history_sum_id(const pg_uuid_t *tenant)
{
	if (tenant == nullptr)
		return history_sum_of_all;
	return (int64) hash_bytes_extended(tenant->data, UUID_LEN, 0) | PG_INT64_MIN | 1;
}

int64
history_series_of_group(Name name)
{
	return Max(hash_bytes((const unsigned char *) name.data, name.size), (uint32) 1);
}

int64
history_series_of_type(const TypeKey &key)
{
	return (int64) core::load_le<uint64>(key.type_hash.bytes) | PG_INT64_MIN;
}

TimestampTz
start_of_step(TimestampTz at, int64 minutes)
{
	const int64 length = minutes * USECS_PER_MINUTE;

	return at - (at % length + length) % length;
}

TimestampTz
history_kept_from(TimestampTz now)
{
	return start_of_step(now, day) - setting_history_days * USECS_PER_DAY;
}

void
history_open(IndexScan *scan, LOCKMODE mode)
{
	index_scan_open(
		scan, Table::history,
		{history_col_queue_id + 1, history_col_series + 1, history_col_start_at + 1, history_col_minutes + 1}, mode,
		nullptr);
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

TimestampTz
history_recorded_until(IndexScan *scan)
{
	TimestampTz until = 0;

	if (index_scan_first(scan, {history_sum_of_all, int64{0}}, BackwardScanDirection))
		until = history_read(scan->slot).end_at();
	if (index_scan_first(scan, {int64{0}, int64{0}}, BackwardScanDirection))
		until = std::max(until, history_read(scan->slot).key.start_at);
	return until;
}

/* As a row of a day, it is never merged, and expires with its end. */
void
history_write_gap(IndexScan *scan, TableWriter *writer, TimestampTz until)
{
	HistoryRow gap = {{0, 0, until}, day};

	gap.amounts[history_age] = until - history_recorded_until(scan);
	if (gap.amounts[history_age] > 0)
		history_write(scan, writer, gap);
}

/* A longer row's parts become old together, so it is mostly written once. */
void
history_coarsen(int64 rows, TimestampTz now)
{
	const TimestampTz quarter = start_of_step(now - minutes_of_types.kept, minutes_of_types.longer);

	/* The queues' minutes lie between them, so each quarter is read only once. If that is missed, they go after a day. */
	if (start_of_step(now - minutes_of_types.kept, 1) == quarter)
		(void) coarsen_tier(minutes_of_types, quarter - minutes_of_types.longer * USECS_PER_MINUTE, quarter, now,
							PG_INT64_MAX);
	for (const Tier &tier : tiers)
	{
		const TimestampTz before = setting_history_days == 0 ? DT_NOEND
								   : tier.longer == 0		 ? history_kept_from(now)
															 : start_of_step(now - tier.kept, tier.longer);

		rows -= coarsen_tier(tier, DT_NOBEGIN, before, now, rows);
	}
}

} // namespace queen
