/*
 * wait.cpp: waiting on a proxy until any node has work.
 *
 * Raises. The procedure commits after each look, and sleeps without a snapshot or a lock. Runs in backends.
 */
#include "hints.h"
#include "server/client.h"
#include "server/errors.h"
#include "version_check.h"

namespace queen::cluster
{

namespace
{

/* queue, consumer_group, partition, and the node that has sent a hint */
struct Arguments
{
	Datum values[4];
	char nulls[4];
};

/* The result of a query, which is passed by value. The plan is kept for the session. */
Datum
ask(SPIPlanPtr *plan, const char *query, Arguments *arguments)
{
	Oid types[] = {TEXTOID, TEXTOID, TEXTOID, INT4OID};
	Datum result;
	bool isnull;

	if (*plan == nullptr)
	{
		SPIPlanPtr prepared = SPI_prepare(query, lengthof(types), types);

		(void) SPI_keepplan(prepared);
		*plan = prepared;
	}
	if (SPI_execute_plan(*plan, arguments->values, arguments->nulls, false, 1) != SPI_OK_SELECT)
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("could not execute \"%s\"", query)));
	result = SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1, &isnull);
	SPI_freetuptable(SPI_tuptable);
	return result;
}

/* The call's arguments are queue, consumer_group, timeout and partition. */
bool
wait_for_work(FunctionCallInfo fcinfo, bool commit)
{
	static constinit SPIPlanPtr channel_plan = nullptr;
	static constinit SPIPlanPtr look_plan = nullptr;
	auto null_flag = [fcinfo](int argno) { return PG_ARGISNULL(argno) ? 'n' : ' '; };
	Arguments arguments = {{PG_GETARG_DATUM(0), PG_GETARG_DATUM(1), PG_GETARG_DATUM(3), Int32GetDatum(-1)},
						   {null_flag(0), null_flag(1), null_flag(3), ' '}};
	TimestampTz deadline;
	long poll_interval;
	int channel;
	bool ready;

	check_version();
	if (PG_ARGISNULL(2))
		raise_null_argument("timeout");
	deadline = GetCurrentTimestamp() + interval_in_range(PG_GETARG_INTERVAL_P(2), "timeout", 0, USECS_PER_DAY);
	(void) SPI_connect_ext(commit ? SPI_OPT_NONATOMIC : 0);
	channel = DatumGetInt32(ask(&channel_plan, "SELECT queen_proxy.hint_channel($1)", &arguments));
	poll_interval = pg_strtoint32(GetConfigOption("queen.wait_poll_interval", false, false));
	for (;;)
	{
		const uint32 count = hints_count(channel);
		long left;

		ready = DatumGetBool(ask(&look_plan, "SELECT queen_proxy.any_has_work($1, $2, $3, $4)", &arguments));
		left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), deadline);
		if (ready || left == 0)
			break;
		if (commit)
		{
			SPI_commit();
			transaction_clock_stop();
		}
		arguments.values[3] = Int32GetDatum(hints_sleep(channel, count, Min(left, poll_interval)));
		if (commit)
			transaction_clock_start();
	}
	SPI_finish();
	client_check();
	return ready;
}

} // namespace

QUEEN_FUNCTION(queen_cluster_wait)
QUEEN_FUNCTION(queen_cluster_wait_in_transaction)

/* CALL queen_cluster.wait(queue, consumer_group, timeout, partition, INOUT ready) */
Datum
queen_cluster_wait(PG_FUNCTION_ARGS)
{
	const auto *call = (const CallContext *) fcinfo->context;
	TupleDesc desc;
	Datum ready;
	bool null = false;

	if (call == nullptr || !IsA(call, CallContext) || call->atomic || IsSubTransaction() ||
		(MyXactFlags & XACT_FLAGS_PIPELINING) != 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_TRANSACTION_TERMINATION),
						errmsg("queen_cluster.wait() cannot run inside a transaction block, a function or a pipeline"),
						errhint("It commits before it sleeps: CALL it on its own.")));
	if (get_call_result_type(fcinfo, nullptr, &desc) != TYPEFUNC_COMPOSITE)
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("return type must be a row type")));
	desc = BlessTupleDesc(desc);
	ready = BoolGetDatum(wait_for_work(fcinfo, true));
	return HeapTupleGetDatum(heap_form_tuple(desc, &ready, &null));
}

/* queen_proxy.wait(queue, consumer_group, timeout, partition) returns boolean */
Datum
queen_cluster_wait_in_transaction(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(wait_for_work(fcinfo, false));
}

} // namespace queen::cluster
