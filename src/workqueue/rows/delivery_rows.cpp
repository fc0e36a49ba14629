/*
 * delivery_rows.cpp: the results of the dequeue functions. See delivery_rows.h.
 *
 * Raises. Locks: none. Runs in backends.
 */
#include "workqueue/rows/delivery_rows.h"

#include "message/job_type.h"
#include "message/redriven.h"
#include "server/calls/result_rows.h"
#include "server/calls/uuids.h"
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

/* Returns the job's first id. */
core::Uuid
put_headers(WorkerDeliveries *worker, const core::Uuid &id, Datum stored)
{
	JsonWriter *out = worker->out;

	if (const Name type = type_as_sole_header(stored); type.data != nullptr && worker->has_bare_types)
	{
		out->string("type", {type.data, (Size) type.size});
		return id;
	}

	Jsonb *headers = DatumGetJsonbP(stored);
	const core::Uuid key = earlier_ids(id, JsonbPGetDatum(headers)).first;

	worker_delivery_json(worker, "headers", JsonbToCString(nullptr, &headers->root, (int) VARSIZE(headers)));
	if (!(key == id))
		out->uuid("idempotency_key", &key);
	return key;
}

void
put_handler_delivery(WorkerDeliveries *handler, const QueueRow *queue, const MessageRow *row)
{
	for (MessageColumn column :
		 {message_col_message, message_col_message_text, message_col_payload, message_col_headers})
		if (!row->nulls[column])
			handler->row_bytes += toast_raw_datum_size(row->values[column]);
	handler->count++;
	put_delivery(handler->rows, queue, row);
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
put_worker_delivery(WorkerDeliveries *worker, const QueueRow *queue, const MessageRow *row, int32 max_attempts)
{
	if (worker->out == nullptr)
		return put_handler_delivery(worker, queue, row);

	const core::Uuid id = uuid_from_datum(row->values[message_col_id]);
	const Datum json = message_json(row);
	JsonWriter *out = worker->out;

	worker_delivery_begin(worker, queue, DatumGetPointer(row->values[message_col_receipt]), row->attempts, max_attempts,
						  row->tag.unreported - 1, row->flow != 0 || !row->nulls[message_col_dedup_hash]);
	out->uuid("id", &id);
	out->string("priority", priority_text(row->priority));
	out->flag("has_steps", (row->flow & flow_has_steps) != 0);
	out->flag("is_needed", (row->flow & flow_is_needed) != 0);
	worker_delivery_time(worker, "enqueued_at", DatumGetTimestampTz(row->values[message_col_enqueued_at]));
	if (json != 0)
		worker_delivery_json(worker, "message", varlena_bytes(json));
	else if (!row->nulls[message_col_payload])
		out->base64("payload", varlena_bytes(row->values[message_col_payload]));

	const core::Uuid first_id =
		row->nulls[message_col_headers] ? id : put_headers(worker, id, row->values[message_col_headers]);

	out->flag("before_update", worker_delivery_is_before_update(worker, first_id));
	out->close('}');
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
