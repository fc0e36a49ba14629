/*
 * wait.cpp: waiting on a proxy until any node has work, or a job has ended.
 *
 * Raises. The procedures commit after each look, and sleep without a snapshot or a lock. Runs in backends.
 */
#include "hints.h"
#include "server/calls/errors.h"
#include "server/clock.h"
#include "server/processes/client.h"
#include "settings.h"
#include "version_check.h"
#include "watch.h"

namespace queen::cluster
{

namespace
{

/* queue, consumer_group, partition, and the node that has sent a hint; or queues and consumer_groups; or those of a job */
struct QueryArguments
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
run(SPIPlanPtr *plan, const char *query, QueryArguments *arguments)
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
ask(SPIPlanPtr *plan, const char *query, QueryArguments *arguments)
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

uint32
hints_of(const WatchList &list)
{
	uint32 sum = 0;

	for (const int channel : list.channels)
		sum += hints_count(channel);
	return sum;
}

/*
 * Sleep until a hint comes, the watch ends or, without one, the next poll is due. Returns the node of the hint, or -1.
 * With several channels, every hint wakes the session, but those of other channels cost no call of a node.
 */
int
sleep_for_news(const WatchList &list, uint32 seen, long ms, bool is_watched)
{
	/* bounds the calls for a queue that changes all the time, but has nothing for this consumer */
	constexpr long shortest_watch_ms = 250;
	const int channel = list.channels.size() == 1 ? list.channels[0] : any_channel;
	const int64 began = monotonic_now();

	for (;;)
	{
		const uint32 count = hints_count(channel);
		const long slept = (long) ((monotonic_now() - began) / 1000);

		pg_read_barrier();
		if (hints_of(list) != seen)
			return hints_sender(channel);

		const long watched = is_watched ? watch_time_left(list) : 0;
		const long left =
			Min(ms - slept, is_watched ? Max(watched, shortest_watch_ms - slept) : poll_interval_ms() - slept);

		if (left <= 0)
			return -1;
		/* news may have come since the watch was checked, so the next check is no later than a poll would be */
		(void) hints_sleep(channel, count, Min(left, poll_interval_ms()));
	}
}

/* A procedure has no snapshot after its commit, and a wait may last a day. */
bool
renew_watch(const WatchList &list)
{
	MemoryContext scratch = AllocSetContextCreate(CurrentMemoryContext, "queen_cluster watch", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(scratch);

	PushActiveSnapshot(GetTransactionSnapshot());

	const bool is_idle = watch_renew(list);

	PopActiveSnapshot();
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(scratch);
	return is_idle;
}

/* Call look, with the node that has sent a hint or -1, until it returns true. A consumer that is rarely idle needs no watch. */
template <typename Look>
bool
wait_until(TimestampTz deadline, bool commit, const WatchList &list, Look look)
{
	const auto left = [deadline] { return TimestampDifferenceMilliseconds(GetCurrentTimestamp(), deadline); };
	uint32 seen = hints_of(list);
	int hinted = -1;

	watch_select(list);
	/* a short wait would end before the next ping could bring news */
	for (bool is_watched = left() > ping_interval_ms && watch_time_left(list) > 0;;)
	{
		if (!is_watched && look(hinted))
			return true;
		if (left() == 0)
			return false;
		if (commit)
		{
			SPI_commit();
			transaction_clock_stop();
		}

		const uint32 before = seen;
		const long ms = left();

		hinted = sleep_for_news(list, before, ms, is_watched);
		if (commit)
			transaction_clock_start();
		seen = hints_of(list);
		is_watched = seen == before && (is_watched || ms > ping_interval_ms) && renew_watch(list);
	}
}

NullableDatum
array_of(NullableDatum name)
{
	int size = 1;

	return given(PointerGetDatum(
		construct_md_array(&name.value, &name.isnull, 1, &size, &size, TEXTOID, -1, false, TYPALIGN_INT)));
}

/* The call's arguments are queue, consumer_group, timeout and partition. */
bool
wait_for_work(FunctionCallInfo fcinfo, bool commit)
{
	static constinit SPIPlanPtr channel_plan = nullptr;
	static constinit SPIPlanPtr look_plan = nullptr;
	QueryArguments arguments = {4,
								{TEXTOID, TEXTOID, TEXTOID, INT4OID},
								{PG_GETARG_DATUM(0), PG_GETARG_DATUM(1), PG_GETARG_DATUM(3), Int32GetDatum(-1)},
								{null_flag(fcinfo, 0), null_flag(fcinfo, 1), null_flag(fcinfo, 3), ' '}};
	const TimestampTz deadline = begin_wait(fcinfo, commit);
	const int channel = DatumGetInt32(ask(&channel_plan, "SELECT queen_proxy.hint_channel($1)", &arguments));
	const WatchList list = {array_of(fcinfo->args[0]), array_of(fcinfo->args[1]), fcinfo->args[3], {&channel, 1}};
	const bool ready = wait_until(deadline, commit, list, [&](int hinted) {
		arguments.values[3] = Int32GetDatum(hinted);
		return DatumGetBool(ask(&look_plan, "SELECT queen_proxy.any_has_work($1, $2, $3, $4)", &arguments));
	});

	SPI_finish();
	client_check();
	return ready;
}

/* The call's arguments are queues, consumer_groups and timeout. Sets the arrays ready_queues and ready_groups. */
bool
wait_for_any(FunctionCallInfo fcinfo, bool commit, Datum *results)
{
	static constinit SPIPlanPtr channel_plan = nullptr;
	static constinit SPIPlanPtr look_plan = nullptr;
	QueryArguments arguments = {2,
								{TEXTARRAYOID, TEXTARRAYOID},
								{PG_GETARG_DATUM(0), PG_GETARG_DATUM(1)},
								{null_flag(fcinfo, 0), null_flag(fcinfo, 1)}};

	results[0] = results[1] = PointerGetDatum(construct_empty_array(TEXTOID));

	const TimestampTz deadline = begin_wait(fcinfo, commit);
	int channels[core::hint_channels];
	size_t count = 0;

	run(&channel_plan, "SELECT DISTINCT queen_proxy.hint_channel(q) FROM pg_catalog.unnest($1) q", &arguments);
	for (; count < Min(SPI_processed, lengthof(channels)); count++)
		channels[count] = DatumGetInt32(cell(count, 1));
	SPI_freetuptable(SPI_tuptable);

	const WatchList list = {fcinfo->args[0], fcinfo->args[1], null_datum, {channels, count}};
	const bool ready = wait_until(deadline, commit, list, [&](int) {
		run(&look_plan, "SELECT * FROM queen_proxy.list_ready($1, $2)", &arguments);

		const bool has_any = ARR_NDIM(DatumGetArrayTypeP(cell(0, 1))) > 0;

		for (int i = 0; has_any && i < 2; i++)
			results[i] = SPI_datumTransfer(cell(0, i + 1), false, -1);
		SPI_freetuptable(SPI_tuptable);
		return has_any;
	});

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
QUEEN_FUNCTION(queen_cluster_wait_job)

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

/* CALL queen_cluster.wait_job(queue, message_id, timeout, options, INOUT state, INOUT result, INOUT last_error) */
Datum
queen_cluster_wait_job(PG_FUNCTION_ARGS)
{
	constexpr long first_nap_ms = 10;
	constexpr int columns = 3;
	static constinit SPIPlanPtr plan = nullptr;
	TupleDesc desc = begin_procedure(fcinfo, "wait_job");
	QueryArguments arguments = {3,
								{TEXTOID, UUIDOID, JSONBOID},
								{PG_GETARG_DATUM(0), PG_GETARG_DATUM(1), PG_GETARG_DATUM(3)},
								{null_flag(fcinfo, 0), null_flag(fcinfo, 1), null_flag(fcinfo, 3)}};
	const TimestampTz deadline = begin_wait(fcinfo, true);
	Datum values[columns + 1];
	bool nulls[columns + 1];

	/* the end of a job sends no hint */
	for (long nap = first_nap_ms;; nap = Min(nap + nap / 2, poll_interval_ms()))
	{
		run(&plan, "SELECT * FROM queen_proxy.look_at_job($1, $2, $3)", &arguments);
		heap_deform_tuple(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, values, nulls);

		const long left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), deadline);

		if (DatumGetBool(values[columns]) || left == 0)
			break;
		SPI_freetuptable(SPI_tuptable);
		SPI_commit();
		transaction_clock_stop();
		client_sleep(Min(nap, left), PG_WAIT_EXTENSION);
		transaction_clock_start();
	}

	HeapTuple answer = SPI_copytuple(heap_form_tuple(desc, values, nulls));

	SPI_finish();
	return HeapTupleGetDatum(answer);
}

} // namespace queen::cluster
