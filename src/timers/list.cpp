/*
 * list.cpp: queen.peek_timer, list_timers, count_timers, next_timer.
 *
 * Raises. No locks but the table's. Runs in backends, also on a standby.
 */
#include "server/call_site.h"
#include "server/result_rows.h"
#include "server/settings.h"
#include "timers/timers.h"

namespace queen
{

namespace
{

constexpr int64 max_rows = 100000;

/* A row of peek_timer, or of list_timers, which lacks the columns of the message. */
void
put_timer(FunctionCallInfo fcinfo, TupleTableSlot *slot)
{
	const auto cell = [&](TimerColumn column) { return slot_cell(slot, column); };

	put_row(fcinfo, {cell(timer_col_key), cell(timer_col_partition), cell(timer_col_deliver_at),
					 cell(timer_col_retry_at), cell(timer_col_message_id), cell(timer_col_attempts),
					 cell(timer_col_last_error), cell(timer_col_created_at), cell(timer_col_updated_at),
					 cell(timer_col_message), cell(timer_col_payload), cell(timer_col_headers)});
}

/* Call visit(slot) for a queue's timers in key order, starting at a key, until it returns false. */
template <typename Visit>
void
each_timer(Name queue, Name from, Visit visit)
{
	Snapshot snapshot = register_latest_snapshot();
	TimerTable timers;
	IndexScan scan;

	timer_table_open(&timers, AccessShareLock);
	named_scan_start(&scan, &timers, snapshot, setting_tenant(), queue, from);
	while (index_scan_next(&scan))
		if (!visit(scan.slot))
			break;
	index_scan_close(&scan);
	timer_table_close(&timers);
	UnregisterSnapshot(snapshot);
}

} // namespace

QUEEN_FUNCTION(queen_peek_timer)
QUEEN_FUNCTION(queen_list_timers)
QUEEN_FUNCTION(queen_count_timers)
QUEEN_FUNCTION(queen_next_timer)

/* queen.peek_timer(queue, timer_key) returns setof record */
Datum
queen_peek_timer(PG_FUNCTION_ARGS)
{
	const TimerName name = timer_name_arguments(fcinfo, Right::admin);

	InitMaterializedSRF(fcinfo, 0);
	each_timer(name.queue, name.key, [&](TupleTableSlot *slot) {
		if (name_order(keyed_row_key(slot), name.key) == 0)
			put_timer(fcinfo, slot);
		return false;
	});
	return (Datum) 0;
}

/* queen.list_timers(queue, after_key, max_rows) returns setof record */
Datum
queen_list_timers(PG_FUNCTION_ARGS)
{
	const Name queue = queue_argument(fcinfo, Right::admin);
	const bool has_after = !PG_ARGISNULL(1);
	const Name after = has_after ? name_argument(fcinfo, 1, "after_key") : first_timer_key;
	int64 left = count_argument(fcinfo, 2, "max_rows", 1, max_rows);

	InitMaterializedSRF(fcinfo, 0);
	each_timer(queue, after, [&](TupleTableSlot *slot) {
		if (has_after && name_order(keyed_row_key(slot), after) == 0)
			return true;
		if (left-- > 0)
			put_timer(fcinfo, slot);
		else if (is_defaulted(fcinfo, 2, default_listed_timers))
			notice_default_limit(fcinfo, 2, "max_rows", hint_for_more_timers);
		return left >= 0;
	});
	return (Datum) 0;
}

/* queen.count_timers(queue, prefix) returns bigint */
Datum
queen_count_timers(PG_FUNCTION_ARGS)
{
	const Name queue = queue_argument(fcinfo, Right::admin);
	const Name prefix = PG_ARGISNULL(1) ? first_timer_key : name_argument(fcinfo, 1, "prefix");
	int64 count = 0;

	each_timer(queue, prefix, [&](TupleTableSlot *slot) {
		const bool matches = PG_ARGISNULL(1) || key_starts_with(keyed_row_key(slot), prefix);

		count += matches;
		return matches;
	});
	return Int64GetDatum(count);
}

/* queen.next_timer(queue) returns timestamptz */
Datum
queen_next_timer(PG_FUNCTION_ARGS)
{
	const Name queue = queue_argument(fcinfo, Right::admin);
	TimestampTz at = DT_NOEND;
	Snapshot snapshot = register_latest_snapshot();
	TimerTable timers;
	IndexScan scan;

	timer_table_open(&timers, AccessShareLock);
	index_scan_open(&scan, timers.table, timers.by_queue, snapshot);
	if (index_scan_first(&scan, {setting_tenant(), queue}))
		at = slot_int8(scan.slot, timer_col_visible_at);
	index_scan_close(&scan);
	timer_table_close(&timers);
	UnregisterSnapshot(snapshot);
	if (at == DT_NOEND)
		PG_RETURN_NULL();
	return TimestampTzGetDatum(at);
}

} // namespace queen
