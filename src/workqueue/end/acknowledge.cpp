/*
 * acknowledge.cpp: the SQL functions that take a receipt.
 *
 * Raises. Locks: waits for the messages' rows, in the order of their ids, and holds them to the end of the transaction.
 * Runs in backends, at any isolation level.
 */
#include "server/calls/errors.h"
#include "server/calls/result_rows.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "workqueue/end/verdicts.h"
#include "workqueue/rows/receipts.h"

namespace queen
{

namespace
{

const pg_uuid_t *
uuid_argument(FunctionCallInfo fcinfo, int argno, const char *what)
{
	require_argument(fcinfo, argno, what);
	return PG_GETARG_UUID_P(argno);
}

/* A result or an error; 0 if it is null. It may be a TOAST pointer, which only the writer of a row follows. */
Datum
detail_argument(FunctionCallInfo fcinfo, int argno)
{
	return PG_ARGISNULL(argno) ? 0 : PG_GETARG_DATUM(argno);
}

int64
delay_argument(FunctionCallInfo fcinfo, int argno)
{
	if (PG_ARGISNULL(argno))
		return delay_of_queue;
	return interval_argument(fcinfo, argno, "delay", 0, max_message_delay);
}

Datum
for_one(FunctionCallInfo fcinfo, DeliveryEnd end, Datum detail = 0, int64 delay = delay_of_queue)
{
	JobVerdict verdict = {uuid_argument(fcinfo, 0, "message_id"), uuid_argument(fcinfo, 1, "receipt"), end, detail,
						  delay};

	check_receipt_right(fcinfo);
	deliveries_end({&verdict, 1});
	/* the caller's writes must not commit, since the job may run again. With a requeue, it has none to lose */
	if (!verdict.accepted() && end != DeliveryEnd::requeue)
		raise_receipt_lost(verdict.message_id);
	return BoolGetDatum(verdict.accepted());
}

Datum
for_batch(FunctionCallInfo fcinfo, std::span<JobVerdict> verdicts)
{
	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
	check_receipt_right(fcinfo);
	deliveries_end(verdicts);
	for (const JobVerdict &verdict : verdicts)
		put_row(fcinfo, {verdict.accepted()});
	return (Datum) 0;
}

} // namespace

/* queen.requeue(message_id uuid, receipt uuid) returns boolean */
SQL_FUNCTION(queen_requeue)
{
	guard_write("queen.requeue()");
	return for_one(fcinfo, DeliveryEnd::requeue);
}

/* queen.requeue_batch(message_ids uuid[], receipts uuid[]) returns setof boolean */
SQL_FUNCTION(queen_requeue_batch)
{
	guard_write("queen.requeue_batch()");
	return for_batch(fcinfo, verdicts_argument(fcinfo, 0, DeliveryEnd::requeue));
}

/* queen.change_visibility(message_id uuid, receipt uuid, visibility interval) returns timestamptz */
SQL_FUNCTION(queen_change_visibility)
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
	visibility = interval_argument(fcinfo, 2, "visibility", 0, max_visibility);
	check_receipt_right(fcinfo);
	receipt_reader_open(&reader);
	found = receipt_lock(&reader, message_id, receipt) && !delivery_end_if_cancelled(&reader);
	if (found)
	{
		DeliveryTag tag = reader.row.tag;

		if (visibility == 0 || tag.phase == DeliveryPhase::given_back)
			tag.phase = visibility == 0 ? DeliveryPhase::given_back : DeliveryPhase::running;
		until = message_hidden_until(&reader.row, visibility);
		found = delivery_move_end(&reader, until, tag);
	}
	receipt_reader_close(&reader);
	if (!found)
		PG_RETURN_NULL();
	return TimestampTzGetDatum(until);
}

/* queen.complete(message_id uuid, receipt uuid, result jsonb) returns boolean */
SQL_FUNCTION(queen_complete)
{
	guard_write("queen.complete()");
	return for_one(fcinfo, DeliveryEnd::complete, detail_argument(fcinfo, 2));
}

/* queen.complete_batch(message_ids uuid[], receipts uuid[], results jsonb[]) returns setof boolean */
SQL_FUNCTION(queen_complete_batch)
{
	guard_write("queen.complete_batch()");

	const std::span verdicts = verdicts_argument(fcinfo, 0, DeliveryEnd::complete);

	verdicts_add_results(verdicts, fcinfo, 2);
	return for_batch(fcinfo, verdicts);
}

/* queen.retry(message_id uuid, receipt uuid, delay interval, error text) returns boolean */
SQL_FUNCTION(queen_retry)
{
	guard_write("queen.retry()");
	return for_one(fcinfo, DeliveryEnd::retry, detail_argument(fcinfo, 3), delay_argument(fcinfo, 2));
}

/* queen.postpone(message_id uuid, receipt uuid, delay interval) returns boolean */
SQL_FUNCTION(queen_postpone)
{
	guard_write("queen.postpone()");
	require_argument(fcinfo, 2, "delay");
	return for_one(fcinfo, DeliveryEnd::postpone, 0, delay_argument(fcinfo, 2));
}

/* queen.fail(message_id uuid, receipt uuid, error text) returns boolean */
SQL_FUNCTION(queen_fail)
{
	guard_write("queen.fail()");
	return for_one(fcinfo, DeliveryEnd::fail, detail_argument(fcinfo, 2));
}

} // namespace queen
