/*
 * delivery_rows.cpp: the results of the dequeue functions. See delivery_rows.h.
 *
 * Raises. Locks: none. Runs in backends.
 */
#include "workqueue/rows/delivery_rows.h"

#include "server/calls/result_rows.h"
#include "workqueue/rows/message_content.h"

namespace queen
{

namespace
{

DeliveryForm
form_of(FunctionCallInfo fcinfo)
{
	const TupleDesc columns = ((ReturnSetInfo *) fcinfo->resultinfo)->setDesc;

	return TupleDescAttr(columns, 0)->atttypid == UUIDOID ? DeliveryForm::json : DeliveryForm::delivery;
}

} // namespace

void
put_delivery(FunctionCallInfo fcinfo, const QueueRow *queue, const MessageRow *row)
{
	const auto cell = [&](MessageColumn column) { return datum_cell(row->values[column], row->nulls[column]); };
	const bool as_text = form_of(fcinfo) == DeliveryForm::json;
	const Datum json = as_text ? message_json(row) : message_jsonb(row);
	const Cell message = datum_cell(json, json == 0);

	if (as_text)
		put_row(fcinfo, {cell(message_col_id), cell(message_col_receipt), message, cell(message_col_payload),
						 cell(message_col_headers), priority_text(row->priority), row->attempts,
						 cell(message_col_enqueued_at), cell(message_col_expires_at), cell(message_col_visible_at)});
	else
		put_row(fcinfo,
				{queue->name, cell(message_col_id), cell(message_col_receipt), message, cell(message_col_payload),
				 cell(message_col_headers), priority_text(row->priority), row->attempts, cell(message_col_enqueued_at),
				 cell(message_col_expires_at), cell(message_col_visible_at)});
	message_json_free(row, json);
}

void
put_lost_delivery(FunctionCallInfo fcinfo, const pg_uuid_t *message_id)
{
	if (form_of(fcinfo) == DeliveryForm::json)
		put_row(fcinfo, {message_id});
	else
		put_row(fcinfo, {nullptr, message_id});
}

} // namespace queen
