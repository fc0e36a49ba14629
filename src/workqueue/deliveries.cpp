/*
 * deliveries.cpp: rows of type queen.delivery. See deliveries.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include "workqueue/deliveries.h"

#include "server/result_rows.h"

namespace queen
{

void
delivery_sink_open(DeliverySink *sink, FunctionCallInfo fcinfo)
{
	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
	check_result_type(fcinfo, "queen.delivery", 11);
	sink->fcinfo = fcinfo;
	sink->per_row = AllocSetContextCreate(CurrentMemoryContext, "queen delivery", ALLOCSET_DEFAULT_SIZES);
}

void
delivery_sink_put(DeliverySink *sink, const char *queue, const MessageRow *row)
{
	const auto cell = [&](MessageColumn column) { return datum_cell(row->values[column], row->nulls[column]); };
	MemoryContext caller = MemoryContextSwitchTo(sink->per_row);

	put_row(sink->fcinfo,
			{queue, cell(message_col_id), cell(message_col_receipt), cell(message_col_message),
			 cell(message_col_payload), cell(message_col_headers), priority_text(row->priority), row->attempts,
			 cell(message_col_enqueued_at), cell(message_col_expires_at), cell(message_col_visible_at)});
	MemoryContextSwitchTo(caller);
	MemoryContextReset(sink->per_row);
}

void
delivery_sink_close(DeliverySink *sink)
{
	MemoryContextDelete(sink->per_row);
}

} // namespace queen
