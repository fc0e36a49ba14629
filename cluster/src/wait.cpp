/*
 * wait.cpp: waiting on a proxy until any node has work.
 *
 * Raises. The procedures commit after each look, and sleep without a snapshot or a lock. Runs in backends.
 */
#include "hints.h"
#include "server/calls/errors.h"
#include "server/processes/client.h"
#include "settings.h"
#include "version_check.h"

namespace queen::cluster
{

namespace
{

/* queue, consumer_group, partition, and the node that has sent a hint; or queues and consumer_groups */
struct Arguments
{
	int count;
	Oid types[4];
	Datum values[4];
	char nulls[4];
};

char
null_flag(FunctionCallInfo fcinfo, int argno)
{
	return PG_ARGISNULL(argno) ? 'n' : ' ';
}

/* Leaves the rows in SPI_tuptable. The plan is kept for the session. */
void
run(SPIPlanPtr *plan, const char *query, Arguments *arguments)
{
	if (*plan == nullptr)
	{
		SPIPlanPtr prepared = SPI_prepare(query, arguments->count, arguments->types);

		(void) SPI_keepplan(prepared);
		*plan = prepared;
	}
	if (SPI_execute_plan(*plan, arguments->values, arguments->nulls, false, 0) != SPI_OK_SELECT)
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("could not execute \"%s\"", query)));
}

Datum
cell(uint64 row, int column)
{
	bool isnull;

	return SPI_getbinval(SPI_tuptable->vals[row], SPI_tuptable->tupdesc, column, &isnull);
}

/* The result of a query, which is passed by value. */
Datum
ask(SPIPlanPtr *plan, const char *query, Arguments *arguments)
{
	Datum result;

	run(plan, query, arguments);
	result = cell(0, 1);
	SPI_freetuptable(SPI_tuptable);
	return result;
}

/* Connect to SPI. Returns the deadline; the timeout is the call's third argument. */
TimestampTz
begin_wait(FunctionCallInfo fcinfo, bool commit)
{
	TimestampTz deadline;

	check_version();
	if (PG_ARGISNULL(2))
		raise_null_argument("timeout");
	deadline = GetCurrentTimestamp() + interval_in_range(PG_GETARG_INTERVAL_P(2), "timeout", 0, USECS_PER_DAY);
	(void) SPI_connect_ext(commit ? SPI_OPT_NONATOMIC : 0);
	return deadline;
}

/* Call sleep with the milliseconds until the next look. */
template <typename Sleep>
void
rest(long left, bool commit, Sleep sleep)
{
	if (commit)
	{
		SPI_commit();
		transaction_clock_stop();
	}
	sleep(Min(left, poll_interval_ms()));
	if (commit)
		transaction_clock_start();
}

/* The call's arguments are queue, consumer_group, timeout and partition. */
bool
wait_for_work(FunctionCallInfo fcinfo, bool commit)
{
	static constinit SPIPlanPtr channel_plan = nullptr;
	static constinit SPIPlanPtr look_plan = nullptr;
	Arguments arguments = {4,
						   {TEXTOID, TEXTOID, TEXTOID, INT4OID},
						   {PG_GETARG_DATUM(0), PG_GETARG_DATUM(1), PG_GETARG_DATUM(3), Int32GetDatum(-1)},
						   {null_flag(fcinfo, 0), null_flag(fcinfo, 1), null_flag(fcinfo, 3), ' '}};
	const TimestampTz deadline = begin_wait(fcinfo, commit);
	const int channel = DatumGetInt32(ask(&channel_plan, "SELECT queen_proxy.hint_channel($1)", &arguments));
	bool ready;

	for (;;)
	{
		const uint32 count = hints_count(channel);
		long left;

		ready = DatumGetBool(ask(&look_plan, "SELECT queen_proxy.any_has_work($1, $2, $3, $4)", &arguments));
		left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), deadline);
		if (ready || left == 0)
			break;
		rest(left, commit, [&](long ms) { arguments.values[3] = Int32GetDatum(hints_sleep(channel, count, ms)); });
	}
	SPI_finish();
	client_check();
	return ready;
}

/* The channels of a list of queues. */
struct Channels
{
	int numbers[core::hint_channels];
	int count;

	uint32
	hints() const
	{
		uint32 sum = 0;

		for (int i = 0; i < count; i++)
			sum += hints_count(numbers[i]);
		return sum;
	}

	/* Every hint wakes the session, but those of other channels cost no call of a node. */
	void
	sleep(uint32 seen, long ms) const
	{
		const TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), ms);

		while (ms > 0)
		{
			const uint32 of_any = hints_count(any_channel);

			pg_read_barrier();
			if (hints() != seen)
				break;
			(void) hints_sleep(any_channel, of_any, ms);
			ms = Min(ms, TimestampDifferenceMilliseconds(GetCurrentTimestamp(), end));
		}
	}
};

/* The call's arguments are queues, consumer_groups and timeout. Sets the arrays ready_queues and ready_groups. */
bool
wait_for_any(FunctionCallInfo fcinfo, bool commit, Datum *results)
{
	static constinit SPIPlanPtr channel_plan = nullptr;
	static constinit SPIPlanPtr look_plan = nullptr;
	Arguments arguments = {2,
						   {TEXTARRAYOID, TEXTARRAYOID},
						   {PG_GETARG_DATUM(0), PG_GETARG_DATUM(1)},
						   {null_flag(fcinfo, 0), null_flag(fcinfo, 1)}};
	const TimestampTz deadline = begin_wait(fcinfo, commit);
	Channels channels = {};
	bool ready;

	run(&channel_plan, "SELECT DISTINCT queen_proxy.hint_channel(q) FROM pg_catalog.unnest($1) q", &arguments);
	for (; (uint64) channels.count < Min(SPI_processed, lengthof(channels.numbers)); channels.count++)
		channels.numbers[channels.count] = DatumGetInt32(cell((uint64) channels.count, 1));
	SPI_freetuptable(SPI_tuptable);
	for (;;)
	{
		const uint32 seen = channels.hints();
		long left;

		run(&look_plan, "SELECT * FROM queen_proxy.list_ready($1, $2)", &arguments);
		ready = ARR_NDIM(DatumGetArrayTypeP(cell(0, 1))) > 0;
		left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), deadline);
		if (ready || left == 0)
			break;
		SPI_freetuptable(SPI_tuptable);
		rest(left, commit, [&](long ms) { channels.sleep(seen, ms); });
	}
	for (int i = 0; i < 2; i++)
		results[i] = SPI_datumTransfer(cell(0, i + 1), false, -1);
	SPI_finish();
	client_check();
	return ready;
}

/* Raises unless a procedure may commit. Returns the type of its result. */
TupleDesc
begin_procedure(FunctionCallInfo fcinfo, const char *name)
{
	const auto *call = (const CallContext *) fcinfo->context;
	TupleDesc desc;

	if (call == nullptr || !IsA(call, CallContext) || call->atomic || IsSubTransaction() ||
		(MyXactFlags & XACT_FLAGS_PIPELINING) != 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_TRANSACTION_TERMINATION),
				 errmsg("queen_cluster.%s() cannot run inside a transaction block, a function or a pipeline", name),
				 errhint("It commits before it sleeps: CALL it on its own.")));
	if (get_call_result_type(fcinfo, nullptr, &desc) != TYPEFUNC_COMPOSITE)
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("return type must be a row type")));
	return BlessTupleDesc(desc);
}

} // namespace

QUEEN_FUNCTION(queen_cluster_wait)
QUEEN_FUNCTION(queen_cluster_wait_in_transaction)
QUEEN_FUNCTION(queen_cluster_wait_any)
QUEEN_FUNCTION(queen_cluster_wait_any_in_transaction)

/* CALL queen_cluster.wait(queue, consumer_group, timeout, partition, INOUT ready) */
Datum
queen_cluster_wait(PG_FUNCTION_ARGS)
{
	TupleDesc desc = begin_procedure(fcinfo, "wait");
	Datum ready = BoolGetDatum(wait_for_work(fcinfo, true));
	bool null = false;

	return HeapTupleGetDatum(heap_form_tuple(desc, &ready, &null));
}

/* queen_proxy.wait(queue, consumer_group, timeout, partition) returns boolean */
Datum
queen_cluster_wait_in_transaction(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(wait_for_work(fcinfo, false));
}

/* CALL queen_cluster.wait_any(queues, consumer_groups, timeout, INOUT ready_queues, INOUT ready_groups) */
Datum
queen_cluster_wait_any(PG_FUNCTION_ARGS)
{
	TupleDesc desc = begin_procedure(fcinfo, "wait_any");
	Datum results[2];
	bool nulls[2] = {};

	(void) wait_for_any(fcinfo, true, results);
	return HeapTupleGetDatum(heap_form_tuple(desc, results, nulls));
}

/* queen_proxy.wait_any(queues, consumer_groups, timeout) returns boolean */
Datum
queen_cluster_wait_any_in_transaction(PG_FUNCTION_ARGS)
{
	Datum results[2];

	PG_RETURN_BOOL(wait_for_any(fcinfo, false, results));
}

} // namespace queen::cluster
