/*
 * batch.cpp: taking, locking and ending a handler's messages. See batch.h.
 *
 * Raises. Locks: the rows of jobs and cursors, to the end of the transaction. Runs in handlers' processes and backends.
 */
#include "handlers/batch.h"

#include "log/pop/ack.h"
#include "log/pop/consumer.h"
#include "log/pop/dispatch.h"
#include "log/pop/lease_reports.h"
#include "log/pop/leases.h"
#include "queue/event_counts.h"
#include "server/processes/handler_slots.h"
#include "workqueue/end/verdicts.h"
#include "workqueue/take/take.h"

namespace queen
{

namespace
{

/* Attributes of queen.delivery and queen.message. */
constexpr AttrNumber job_id_attribute = 2;
constexpr AttrNumber job_receipt_attribute = 3;
constexpr AttrNumber job_message_attribute = 4;
constexpr AttrNumber job_attempt_attribute = 8;
constexpr AttrNumber log_offset_attribute = 3;
constexpr AttrNumber log_id_attribute = 4;
constexpr AttrNumber log_message_attribute = 5;
constexpr AttrNumber log_attempt_attribute = 9;
constexpr AttrNumber log_lease_attribute = 11;

bool
take_jobs(WorkerDeliveries *deliveries, const QueueRow *queue, int32 max_messages)
{
	InitMaterializedSRF(deliveries->rows, MAT_SRF_USE_EXPECTED_DESC);

	const TakeResult taken = take_for_worker(deliveries, queue, max_messages);

	return taken.count > 0 || taken.must_commit || taken.passed;
}

bool
take_partitions(WorkerDeliveries *deliveries, const HandlerRow *row, int32 max_messages)
{
	const Consumer consumer = {name_from_cstring(row->queue), name_from_cstring(row->group)};
	/* a call that is unexpectedly long must not hold partitions that another process could serve */
	const bool takes_one = deliveries->is_shared && (row->workers > 1 || my_handler_slot == nullptr);
	const ServeLimits limits = {max_messages, takes_one ? 1 : Min(max_messages, max_pop_partitions)};
	core::hotlist::Micros until;
	ConsumerState state;
	MessageSink rows;

	consumer_find(&consumer, &state);
	if (state.find != ConsumerFind::there || !consumer_may_take(&state))
		return false;

	const ClaimRequest request = {&state.queue, &state.group, deliveries->lessee->lease_time, false, &state.admission};
	const PopSink sink = {&rows, nullptr, deliveries};

	group_touch(&state.group);
	message_sink_open(&rows, deliveries->rows, false);

	const bool served = serve(&request, &limits, &sink, &until);

	message_sink_close(&rows);
	admission_close(&state.admission);
	return served;
}

bool
share_lease(const BatchItem &a, const BatchItem &b)
{
	return memcmp(&a.lease, &b.lease, UUID_LEN) == 0;
}

void
add_item(Batch *batch, TupleTableSlot *slot)
{
	BatchItem item = {.row = ExecFetchSlotHeapTupleDatum(slot), .ends_lease = true};
	bool has_bytes;

	item.message = GetAttributeByNum(DatumGetHeapTupleHeader(item.row),
									 batch->is_of_log ? log_message_attribute : job_message_attribute, &has_bytes);
	item.lease = *DatumGetUUIDP(slot_datum(slot, (batch->is_of_log ? log_lease_attribute : job_receipt_attribute) - 1));
	item.attempt =
		DatumGetInt32(slot_datum(slot, (batch->is_of_log ? log_attempt_attribute : job_attempt_attribute) - 1));
	item.id = *DatumGetUUIDP(slot_datum(slot, (batch->is_of_log ? log_id_attribute : job_id_attribute) - 1));
	if (batch->is_of_log)
		item.offset = slot_int8(slot, log_offset_attribute - 1);
	if (batch->items.count > 0 && share_lease(batch->items.end()[-1], item))
		batch->items.end()[-1].ends_lease = false;
	batch->items.append(item);
}

/* Call visit(lease, items) for the items of each lease. The calls share the open table. */
template <typename Visit>
void
each_lease(const Batch *batch, BatchItems items, Visit visit)
{
	HeldLease lease;

	lease.known_group = batch->group;
	for (Size first = 0, i = 0; i < items.size(); i++)
		if (items[i].ends_lease || i + 1 == items.size())
		{
			visit(&lease, items.subspan(first, i + 1 - first));
			first = i + 1;
		}
	lease_close(&lease);
}

/* That of seeks, which would otherwise deadlock with a report on several leases. */
BatchItems
in_locking_order(BatchItems items)
{
	LocalArray<BatchItem> sorted = {};

	for (const BatchItem &item : items)
		sorted.append(item);
	std::ranges::sort(sorted, {}, [](const BatchItem &item) {
		return std::pair(lease_unpack(&item.lease).partition_id, item.offset);
	});
	return {sorted.items, items.size()};
}

void
end_jobs(const Batch *batch, BatchItems items, DeliveryEnd end, Datum detail, int64 delay = delay_of_queue)
{
	LocalArray<JobVerdict> verdicts = {};

	for (const BatchItem &item : items)
		verdicts.append({&item.id, &item.lease, end, detail, delay})->keeps_place = true;
	deliveries_end({verdicts.items, items.size()}, &batch->lessee);
}

} // namespace

void
batch_take(Batch *batch, const HandlerRow *row, const QueueRow *queue, int32 max_messages)
{
	ReturnSetInfo *result = makeNode(ReturnSetInfo);
	FunctionCallInfo call = (FunctionCallInfo) palloc0(SizeForFunctionCallInfo(0));
	WorkerDeliveries deliveries = {.lessee = &batch->lessee, .rows = call, .is_shared = batch->is_shared};

	result->econtext = CreateStandaloneExprContext();
	result->expectedDesc = lookup_rowtype_tupdesc_copy(
		handler_input_type(batch->is_of_log ? HandlerInput::message : HandlerInput::delivery), -1);
	result->allowedModes = SFRM_Materialize;
	call->resultinfo = (Node *) result;
	batch->has_more = batch->is_of_log ? take_partitions(&deliveries, row, max_messages)
									   : take_jobs(&deliveries, queue, max_messages);
	batch->has_last_attempt = deliveries.has_last_attempt;
	if (result->setResult == nullptr)
		return;

	TupleTableSlot *slot = MakeSingleTupleTableSlot(result->setDesc, &TTSOpsMinimalTuple);

	while (tuplestore_gettupleslot(result->setResult, true, false, slot))
		add_item(batch, slot);
	ExecDropSingleTupleTableSlot(slot);
	tuplestore_end(result->setResult);
}

void
batch_count_delivery(const Batch *batch, const HandlerTarget *target, BatchItems items)
{
	if (!batch->is_shared)
		return;
	event_note_group(own_install_id(), target->queue.queue_id, target->group.group_id, Event::delivered, 1);
	if (items[0].attempt > 1)
		event_note_group(own_install_id(), target->queue.queue_id, target->group.group_id, Event::redelivered, 1);
}

BatchItems
batch_lock(const Batch *batch, BatchItems items)
{
	LocalArray<BatchItem> held = {};

	if (batch->is_of_log)
		each_lease(batch, items, [&](HeldLease *lease, BatchItems of_lease) {
			if (lease_try(lease, &of_lease[0].lease, DT_NOEND) == LeaseState::held)
				for (const BatchItem &item : of_lease)
					if (item.offset > lease->cursor.committed)
						held.append(item);
		});
	else
	{
		ReceiptReader reader;

		receipt_reader_open(&reader);
		for (const BatchItem &item : items)
			if (receipt_lock(&reader, &item.id, &item.lease) && !delivery_end_if_cancelled(&reader))
			{
				BatchItem *locked = held.append(item);

				locked->is_needed = (reader.row.flow & flow_is_needed) != 0;
				locked->has_steps = (reader.row.flow & flow_has_steps) != 0;
			}
		receipt_reader_close(&reader);
	}
	return {held.items, (Size) held.count};
}

bool
batch_complete(const Batch *batch, BatchItems items, Datum result)
{
	bool is_overtaken = false;

	if (!batch->is_of_log)
		end_jobs(batch, items, DeliveryEnd::complete, result);
	else
		each_lease(batch, items, [&](HeldLease *lease, BatchItems of_lease) {
			const BatchItem &last = of_lease.back();
			const bool is_held = lease_try(lease, &last.lease, DT_NOBEGIN) == LeaseState::held;

			is_overtaken |= !last.ends_lease && lease->cursor.committed > last.offset;
			if (is_held)
				(void) lease_acknowledge(lease, last.ends_lease ? lease->cursor.batch_end : last.offset, true);
		});
	return !is_overtaken;
}

void
batch_report(const Batch *batch, BatchItems items, DeliveryEnd end, const char *error, int64 delay)
{
	text *detail = error != nullptr ? cstring_to_text(error) : nullptr;

	if (!batch->is_of_log)
		return end_jobs(batch, batch_lock(batch, items), end, PointerGetDatum(detail), delay);
	each_lease(batch, batch_lock(batch, in_locking_order(items)), [&](HeldLease *lease, BatchItems of_lease) {
		const LeaseReport report = {&of_lease[0].lease, end, of_lease[0].offset, detail, delay, DeliveryPhase::running};

		(void) lease_report(lease, &report, &batch->lessee);
	});
}

} // namespace queen
