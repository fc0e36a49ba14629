/*
 * list.cpp: queen.peek_timer, list_timers, count_timers, next_timer.
 *
 * Raises. No locks but the table's. Runs in backends, also on a standby.
 */
#include "server/tables/rewrites.h"
#include "server/calls/result_rows.h"
#include "server/settings.h"
#include "timers/timers.h"

namespace queen
{

namespace
{

/* A row of peek_timer, or of list_timers, which lacks the columns of the message. */
void
put_timer(FunctionCallInfo fcinfo, TupleTableSlot *slot, Datum message = 0)
{
	const auto cell = [&](TimerColumn column) { return slot_cell(slot, column); };

	put_row(fcinfo, {cell(timer_col_key), cell(timer_col_partition), cell(timer_col_deliver_at),
					 cell(timer_col_retry_at), cell(timer_col_message_id), cell(timer_col_attempts),
					 cell(timer_col_last_error), cell(timer_col_created_at), cell(timer_col_updated_at),
					 datum_cell(message, message == 0), cell(timer_col_payload), cell(timer_col_headers)});
}

/* Call read(timers, snapshot). A snapshot of the caller's makes a scan take predicate locks, as a query would. */
template <typename Read>
void
read_timers(Read read)
{
	Snapshot snapshot = register_snapshot_for({Table::log_timers});
	TimerTable timers;

	timer_table_open(&timers, AccessShareLock);
	read(&timers, snapshot);
	timer_table_close(&timers);
	UnregisterSnapshot(snapshot);
}

} // namespace

/* queen.peek_timer(queue, timer_key) returns setof record */
SQL_FUNCTION(queen_peek_timer)
{
	const TimerName name = timer_name_arguments(fcinfo, Right::admin);

	InitMaterializedSRF(fcinfo, 0);
	read_timers([&](const TimerTable *timers, Snapshot snapshot) {
		IndexScan scan;

		index_scan_open(&scan, timers->table, timers->by_key, snapshot);
		if (index_scan_first(&scan, {name.tenant, name.queue, name.key}))
		{
			TimerRow row;

			keyed_row_copy(timers, scan.slot, &row);
			put_timer(fcinfo, scan.slot, timer_jsonb(row.values, row.nulls));
		}
		index_scan_close(&scan);
	});
	return (Datum) 0;
}

/* queen.list_timers(queue, after_key, max_rows) returns setof record */
SQL_FUNCTION(queen_list_timers)
{
	const Name queue = queue_argument(fcinfo, Right::admin);
	const IndexKey start = PG_ARGISNULL(1) ? IndexKey{key_from, first_timer_key}
										   : IndexKey{key_above, name_argument(fcinfo, 1, "after_key")};
	int64 left = max_rows_argument(fcinfo, 2);

	InitMaterializedSRF(fcinfo, 0);
	read_timers([&](const TimerTable *timers, Snapshot snapshot) {
		IndexScan scan;

		index_scan_open(&scan, timers->table, timers->by_key, snapshot);
		index_scan_start(&scan, {setting_tenant(), queue, start});
		for (; left > 0 && index_scan_next(&scan); left--)
			put_timer(fcinfo, scan.slot);
		index_scan_close(&scan);
	});
	return (Datum) 0;
}

/* queen.count_timers(queue, prefix) returns bigint */
SQL_FUNCTION(queen_count_timers)
{
	const Name queue = queue_argument(fcinfo, Right::admin);
	int64 count = 0;

	read_timers([&](const TimerTable *timers, Snapshot snapshot) {
		IndexScan scan;

		if (PG_ARGISNULL(1))
			named_scan_start(&scan, timers, snapshot, setting_tenant(), queue, first_timer_key);
		else
			prefix_scan_start(&scan, timers, snapshot, setting_tenant(), queue, name_argument(fcinfo, 1, "prefix"));
		while (index_scan_next(&scan))
			count++;
		index_scan_close(&scan);
	});
	return Int64GetDatum(count);
}

/* queen.next_timer(queue) returns timestamptz */
SQL_FUNCTION(queen_next_timer)
{
	const Name queue = queue_argument(fcinfo, Right::admin);
	TimestampTz at = DT_NOEND;

	read_timers([&](const TimerTable *timers, Snapshot snapshot) {
		const auto read = [&](TupleTableSlot *slot) { at = slot_int8(slot, timer_col_visible_at); };

		(void) find_row(timers->table, timers->by_queue, {setting_tenant(), queue}, read, snapshot);
	});
	if (at == DT_NOEND)
		PG_RETURN_NULL();
	return TimestampTzGetDatum(at);
}

} // namespace queen
