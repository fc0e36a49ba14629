/*
 * own_queues.cpp: queen.describe_queues, which shows a consumer the queues that it may use.
 *
 * Raises. Locks: AccessShareLock on queen.queues; those of published.cpp. Runs in backends, also on a standby.
 */
#include <algorithm>

#include "monitor/published.h"
#include "server/result_rows.h"
#include "server/rights.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* Null if the queue was created or purged since. */
const QueueState *
collected(const Collection *collection, const QueueRow *queue)
{
	const QueueState *state = std::ranges::lower_bound(collection->queues.begin(), collection->queues.end(),
													   queue->queue_id, {}, &QueueState::queue_id);

	return state != collection->queues.end() && state->log_id == queue->log_id ? state : nullptr;
}

void
describe(FunctionCallInfo fcinfo, const QueueRow *queue, const Collection *collection)
{
	const QueueState *state = collected(collection, queue);
	const Jsonb *declared = queue_extra(queue, declared_extra);
	const auto total = [&](int64 QueueGauges::*gauge) {
		int64 result = 0;

		if (state != nullptr)
			for (const QueueGauges &gauges : state->gauges)
				result += gauges.*gauge;
		return result;
	};
	const auto sum = [&](int64 QueueGauges::*gauge) { return null_if(state == nullptr, total(gauge)); };
	const auto jobs = [&](int64 count) { return null_if(state == nullptr || queue->kind != QueueKind::work, count); };
	const int64 postponed = total(&QueueGauges::postponed);
	const int64 retrying = total(&QueueGauges::retrying);

	put_row(fcinfo,
			{queue->name, datum_cell(queue->values[queue_col_kind]), queue->paused,
			 datum_cell(queue_options_jsonb(queue)), datum_cell(PointerGetDatum(declared), declared == nullptr),
			 queue->created_at, sum(&QueueGauges::messages), sum(&QueueGauges::ready), sum(&QueueGauges::in_flight),
			 jobs(total(&QueueGauges::timers) + postponed), jobs(total(&QueueGauges::in_flight) - postponed - retrying),
			 jobs(retrying), sum(&QueueGauges::dead), null_if(state == nullptr, collection->now)});
}

} // namespace

QUEEN_FUNCTION(queen_describe_queues)

/* queen.describe_queues(queue) returns setof record */
Datum
queen_describe_queues(PG_FUNCTION_ARGS)
{
	const Name name = PG_ARGISNULL(0) ? Name{} : queue_argument(fcinfo, Right::consumer);
	const Collection collection = published_collection(own_install_id());
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen describe", ALLOCSET_DEFAULT_SIZES);
	Snapshot snapshot = register_latest_snapshot();
	IndexScan scan;

	InitMaterializedSRF(fcinfo, 0);
	index_scan_open(&scan, Table::queues, {queue_col_tenant + 1, queue_col_name + 1}, AccessShareLock, snapshot);
	index_scan_set_keys(&scan, {setting_tenant()});
	if (name.data != nullptr)
		index_scan_add_key(&scan, name);
	index_scan_start(&scan);
	while (index_scan_next(&scan))
	{
		MemoryContext caller = MemoryContextSwitchTo(per_row);
		QueueRow row;

		queue_row_from_slot(scan.slot, &row);
		if (may_use_queue(fcinfo, Right::consumer, name_from_cstring(row.name)))
			describe(fcinfo, &row, &collection);
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_row);
	}
	index_scan_close(&scan);
	UnregisterSnapshot(snapshot);
	return (Datum) 0;
}

} // namespace queen
