/*
 * acknowledge.cpp: queen.acknowledge, requeue, their batches, change_visibility and reject.
 *
 * Raises. Locks: waits for the messages' rows, in the order of their ids, and holds them to the end of the transaction.
 * Runs in backends, at any isolation level.
 */
#include <algorithm>

#include "queue/event_counts.h"
#include "server/errors.h"
#include "server/guards.h"
#include "server/result_rows.h"
#include "server/rights.h"
#include "workqueue/ending.h"
#include "workqueue/receipts.h"

namespace queen
{

namespace
{

const pg_uuid_t *
uuid_argument(FunctionCallInfo fcinfo, int argno, const char *what)
{
	if (PG_ARGISNULL(argno))
		raise_null_argument(what);
	return PG_GETARG_UUID_P(argno);
}

/* Delete the message if the receipt is valid. */
bool
acknowledge(ReceiptReader *reader, const pg_uuid_t *message_id, const pg_uuid_t *receipt)
{
	MessageTable *messages = &reader->messages;

	if (!receipt_find(reader, message_id, receipt))
		return false;
	if (!message_delete_unless_locked(messages, &reader->row, reader->snapshot, reader->queue.queue_id))
	{
		/* another transaction, such as a heartbeat, has locked or changed it: wait, and check again */
		if (!receipt_lock(reader, message_id, receipt))
			return false;
		message_delete(messages, &reader->row, reader->queue.queue_id);
	}
	job_end(messages, &reader->queue, &reader->row, JobEnd::completed, reader->row.attempts);
	return true;
}

TimestampTz
hidden_until(const MessageRow *row, int64 delay)
{
	return Max(GetCurrentTimestamp() + delay, DatumGetTimestampTz(row->values[message_col_delivered_at]));
}

/* Write row, a modified copy of the locked reader->row. now means that until has come. */
void
hide(ReceiptReader *reader, MessageRow row, TimestampTz until, bool now)
{
	row.visible_at = until;
	message_update(&reader->messages, &reader->row, &row, reader->queue.queue_id, now);
}

/* A receipt that has just expired, or was revived by a clock set back, may have lost its permit. */
bool
keep_permit(ReceiptReader *reader, TimestampTz until)
{
	Admission admission;

	work_admission_open(&admission, &reader->queue);
	if (admission_extend(&admission, reader->row.order, reader->row.key_hash, row_is_own(reader->scan.slot),
						 reader->row.visible_at, until))
		return true;
	message_leave(&reader->messages, &reader->row, reader->queue.queue_id);
	return false;
}

/*
 * A consumer gives the locked message back: end it if it may not be delivered again. One that has expired is left to
 * the cleaner. row is a modified copy of reader->row.
 */
bool
end_if_due(ReceiptReader *reader, const MessageRow *row)
{
	const JobClaim claim = job_note_claim(reader->messages.table, reader->scan.slot);

	/* an open producer may be replacing it, so leave the decision to a dequeue */
	if (claim == JobClaim::held)
		return false;

	const JobEnd end = job_due_end(&reader->queue, row, claim, row->attempts, DT_NOBEGIN);

	if (end == JobEnd::none)
		return false;
	message_delete(&reader->messages, &reader->row, reader->queue.queue_id);
	job_end(&reader->messages, &reader->queue, row, end, row->attempts);
	return true;
}

/* Undo the delivery if the receipt is valid. */
bool
requeue(ReceiptReader *reader, const pg_uuid_t *message_id, const pg_uuid_t *receipt)
{
	if (!receipt_lock(reader, message_id, receipt))
		return false;

	MessageRow row = reader->row;

	row.in_flight = --row.attempts > 0;
	if (end_if_due(reader, &row))
		return true;
	row.nulls[message_col_last_error] |= !row.in_flight;
	row.nulls[message_col_receipt] = true;
	hide(reader, row, hidden_until(&row, 0), true);
	return true;
}

/* An element of a batch. */
struct ReceiptPair
{
	const pg_uuid_t *message_id;
	const pg_uuid_t *receipt;
	int at; /* its index in the call's arrays */
};

int
uuids_argument(FunctionCallInfo fcinfo, int argno, const char *what, Datum **elements)
{
	bool *nulls;
	int count;

	if (PG_ARGISNULL(argno))
		raise_null_argument(what);
	deconstruct_array(PG_GETARG_ARRAYTYPE_P(argno), UUIDOID, UUID_LEN, false, TYPALIGN_CHAR, elements, &nulls, &count);
	for (int i = 0; i < count; i++)
		if (nulls[i])
			raise_null_argument(psprintf("an element of %s", what));
	return count;
}

using Action = bool (*)(ReceiptReader *reader, const pg_uuid_t *message_id, const pg_uuid_t *receipt);

Datum
for_one(FunctionCallInfo fcinfo, Action action)
{
	const pg_uuid_t *message_id;
	const pg_uuid_t *receipt;
	ReceiptReader reader;
	bool done;

	message_id = uuid_argument(fcinfo, 0, "message_id");
	receipt = uuid_argument(fcinfo, 1, "receipt");
	check_receipt_right(fcinfo);
	receipt_reader_open(&reader);
	done = action(&reader, message_id, receipt);
	receipt_reader_close(&reader);
	return BoolGetDatum(done);
}

Datum
for_batch(FunctionCallInfo fcinfo, Action action)
{
	const pg_uuid_t *gone = nullptr;
	ReceiptReader reader;
	Datum *message_ids;
	Datum *receipts;
	ReceiptPair *pairs;
	bool *done;
	int count;

	count = uuids_argument(fcinfo, 0, "message_ids", &message_ids);
	if (uuids_argument(fcinfo, 1, "receipts", &receipts) != count)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("message_ids and receipts have different numbers of elements"),
						errhint("Give the receipt of each message, in the same order.")));
	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
	pairs = (ReceiptPair *) palloc_extended(sizeof(ReceiptPair) * (Size) Max(count, 1), MCXT_ALLOC_HUGE);
	done = (bool *) palloc((Size) Max(count, 1));
	for (int i = 0; i < count; i++)
		pairs[i] = {DatumGetUUIDP(message_ids[i]), DatumGetUUIDP(receipts[i]), i};
	/* lock in one order, so that batches that share messages cannot deadlock */
	std::sort(pairs, pairs + count, [](const ReceiptPair &a, const ReceiptPair &b) {
		const int order = memcmp(a.message_id, b.message_id, UUID_LEN);

		return order != 0 ? order < 0 : a.at < b.at;
	});
	check_receipt_right(fcinfo);
	receipt_reader_open(&reader);
	for (int i = 0; i < count; i++)
	{
		/* skip a message that this call has changed, since its snapshot may still see it */
		const bool again = gone != nullptr && memcmp(gone, pairs[i].message_id, UUID_LEN) == 0;

		done[pairs[i].at] = !again && action(&reader, pairs[i].message_id, pairs[i].receipt);
		if (done[pairs[i].at])
			gone = pairs[i].message_id;
	}
	receipt_reader_close(&reader);
	for (int i = 0; i < count; i++)
		put_row(fcinfo, {done[i]});
	return (Datum) 0;
}

} // namespace

QUEEN_FUNCTION(queen_acknowledge)
QUEEN_FUNCTION(queen_acknowledge_batch)
QUEEN_FUNCTION(queen_change_visibility)
QUEEN_FUNCTION(queen_reject)
QUEEN_FUNCTION(queen_requeue)
QUEEN_FUNCTION(queen_requeue_batch)

/* queen.acknowledge(message_id uuid, receipt uuid) returns boolean */
Datum
queen_acknowledge(PG_FUNCTION_ARGS)
{
	guard_write("queen.acknowledge()");
	return for_one(fcinfo, acknowledge);
}

/* queen.acknowledge_batch(message_ids uuid[], receipts uuid[]) returns setof boolean */
Datum
queen_acknowledge_batch(PG_FUNCTION_ARGS)
{
	guard_write("queen.acknowledge_batch()");
	return for_batch(fcinfo, acknowledge);
}

/* queen.requeue(message_id uuid, receipt uuid) returns boolean */
Datum
queen_requeue(PG_FUNCTION_ARGS)
{
	guard_write("queen.requeue()");
	return for_one(fcinfo, requeue);
}

/* queen.requeue_batch(message_ids uuid[], receipts uuid[]) returns setof boolean */
Datum
queen_requeue_batch(PG_FUNCTION_ARGS)
{
	guard_write("queen.requeue_batch()");
	return for_batch(fcinfo, requeue);
}

/* queen.change_visibility(message_id uuid, receipt uuid, visibility interval) returns timestamptz */
Datum
queen_change_visibility(PG_FUNCTION_ARGS)
{
	const pg_uuid_t *message_id;
	const pg_uuid_t *receipt;
	ReceiptReader reader;
	TimestampTz until = 0;
	int64 visibility;
	bool found;

	guard_write("queen.change_visibility()");
	message_id = uuid_argument(fcinfo, 0, "message_id");
	receipt = uuid_argument(fcinfo, 1, "receipt");
	if (PG_ARGISNULL(2))
		raise_null_argument("visibility");
	visibility = interval_in_range(PG_GETARG_INTERVAL_P(2), "visibility", 0, visibility_most);
	check_receipt_right(fcinfo);
	receipt_reader_open(&reader);
	found = receipt_lock(&reader, message_id, receipt);
	if (found)
	{
		until = hidden_until(&reader.row, visibility);
		found = visibility == 0 || keep_permit(&reader, until);
		if (found)
			hide(&reader, reader.row, until, visibility == 0);
	}
	receipt_reader_close(&reader);
	if (!found)
		PG_RETURN_NULL();
	return TimestampTzGetDatum(until);
}

/* queen.reject(message_id uuid, receipt uuid, error text) returns boolean */
Datum
queen_reject(PG_FUNCTION_ARGS)
{
	const pg_uuid_t *message_id;
	const pg_uuid_t *receipt;
	ReceiptReader reader;
	bool found;

	guard_write("queen.reject()");
	message_id = uuid_argument(fcinfo, 0, "message_id");
	receipt = uuid_argument(fcinfo, 1, "receipt");
	check_receipt_right(fcinfo);
	receipt_reader_open(&reader);
	found = receipt_lock(&reader, message_id, receipt);
	if (found)
	{
		const QueueOptions *options = &reader.queue.options;
		MessageRow row = reader.row;

		event_note_work(reader.messages.install_id, reader.queue.queue_id, row.priority, Event::rejected, 1);
		if (!PG_ARGISNULL(2))
		{
			row.values[message_col_last_error] = PG_GETARG_DATUM(2);
			row.nulls[message_col_last_error] = false;
		}
		if (!end_if_due(&reader, &row))
		{
			const int64 delay =
				row.attempts < options->max_delivery_attempts ? retry_delay_of(options, row.attempts) : 0;

			row.nulls[message_col_receipt] = true;
			hide(&reader, row, hidden_until(&row, delay), delay == 0);
		}
	}
	receipt_reader_close(&reader);
	return BoolGetDatum(found);
}

} // namespace queen
