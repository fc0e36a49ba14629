/*
 * own_queues.cpp: queen.describe_queues, which shows a consumer the queues that it may use.
 *
 * Raises. Locks: AccessShareLock on queen.queues; those of published.cpp. Runs in backends, also on a standby.
 */
#include "monitor/published.h"
#include "server/calls/result_rows.h"
#include "server/memory/row_context.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/tables/rewrites.h"

namespace queen
{

namespace
{

void
describe(FunctionCallInfo fcinfo, const QueueRow *queue)
{
	QueueState state;
	TimestampTz collected_at;
	const bool is_collected = published_queue(queue, &state, &collected_at);
	const QueueGauges &total = state.total;
	const Jsonb *declared = queue_extra(queue, declared_extra);
	const auto known = [&](int64 value) { return null_if(!is_collected, value); };
	const auto jobs = [&](int64 count) { return null_if(queue->kind != QueueKind::work, known(count)); };

	put_row(fcinfo, {queue->name, datum_cell(queue->values[queue_col_kind]), queue->paused,
					 datum_cell(queue_options_jsonb(queue)), datum_cell(PointerGetDatum(declared), declared == nullptr),
					 queue->created_at, known(total.messages), known(total.ready), known(total.in_flight),
					 jobs(total.timers + total.postponed), jobs(total.running()), jobs(total.retrying),
					 known(total.dead), known(collected_at)});
}

} // namespace

/* queen.describe_queues(queue) returns setof record */
SQL_FUNCTION(queen_describe_queues)
{
	const Name name = PG_ARGISNULL(0) ? Name{} : queue_argument(fcinfo, Right::consumer);
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen describe", ALLOCSET_DEFAULT_SIZES);
	Snapshot snapshot = register_snapshot_for({Table::queues});
	IndexScan scan;

	InitMaterializedSRF(fcinfo, 0);
	index_scan_open(&scan, Table::queues, {queue_col_tenant + 1, queue_col_name + 1}, AccessShareLock, snapshot);
	index_scan_set_keys(&scan, {setting_tenant()});
	if (name.data != nullptr)
		index_scan_add_key(&scan, name);
	index_scan_start(&scan);
	while (index_scan_next(&scan))
		with_row_context(per_row, [&] {
			QueueRow row;

			queue_row_from_slot(scan.slot, &row);
			if (may_use_queue(fcinfo, Right::consumer, name_from_cstring(row.name)))
				describe(fcinfo, &row);
		});
	index_scan_close(&scan);
	UnregisterSnapshot(snapshot);
	return (Datum) 0;
}

} // namespace queen
