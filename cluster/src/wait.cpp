/*
 * wait.cpp: waiting on a proxy until any node has work, or a job has ended.
 *
 * Raises. The procedures commit after each look, and sleep without a snapshot or a lock. Runs in backends.
 */
#include "hints.h"
#include "quiet.h"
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

/* A procedure has no snapshot after its commit, and a wait may last a day, so what step allocates is freed. */
template <typename Step>
bool
run_step(Step step)
{
	MemoryContext scratch = AllocSetContextCreate(CurrentMemoryContext, "queen_cluster wait", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(scratch);

	PushActiveSnapshot(GetTransactionSnapshot());
	const bool result = step();

	PopActiveSnapshot();
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(scratch);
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
		if (!is_watched && run_step([&] { return look(hinted); }))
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
		is_watched =
			seen == before && (is_watched || ms > ping_interval_ms) && run_step([&] { return watch_renew(list); });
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
	const NullableDatum *args = fcinfo->args;
	const TimestampTz deadline = begin_wait(fcinfo, commit);
	const int channel = hint_channel_of(args[0]);
	const WatchList list = {array_of(args[0]), array_of(args[1]), args[3], {&channel, 1}};
	const bool ready = wait_until(deadline, commit, list, [&](int hinted) {
		return DatumGetBool(
			proxy_function_call("any_has_work", {args[0], args[1], args[3], given(Int32GetDatum(hinted))}).value);
	});

	SPI_finish();
	client_check();
	return ready;
}

/* The call's arguments are queues, consumer_groups and timeout. Sets the arrays ready_queues and ready_groups. */
bool
wait_for_any(FunctionCallInfo fcinfo, bool commit, Datum *results)
{
	results[0] = results[1] = PointerGetDatum(construct_empty_array(TEXTOID));

	const TimestampTz deadline = begin_wait(fcinfo, commit);
	int channels[core::hint_channels];
	bool is_listed[core::hint_channels] = {};
	size_t count = 0;
	ArrayIterator each =
		array_create_iterator(DatumGetArrayTypeP(PG_ARGISNULL(0) ? results[0] : PG_GETARG_DATUM(0)), 0, nullptr);

	for (NullableDatum queue; array_iterate(each, &queue.value, &queue.isnull);)
		if (const int channel = hint_channel_of(queue); !is_listed[channel])
		{
			is_listed[channel] = true;
			channels[count++] = channel;
		}

	const WatchList list = {fcinfo->args[0], fcinfo->args[1], null_datum, {channels, count}};
	const bool ready = wait_until(deadline, commit, list, [&](int) {
		HeapTupleHeader row =
			DatumGetHeapTupleHeader(proxy_function_call("list_ready", {list.queues, list.groups}).value);
		bool isnull;

		if (ARR_NDIM(DatumGetArrayTypeP(GetAttributeByNum(row, 1, &isnull))) == 0)
			return false;
		for (AttrNumber i = 0; i < 2; i++)
			results[i] = SPI_datumTransfer(GetAttributeByNum(row, (AttrNumber) (i + 1), &isnull), false, -1);
		return true;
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

/* CALL queen_cluster.wait(queue, consumer_group, timeout, partition, INOUT ready) */
SQL_FUNCTION(queen_cluster_wait)
{
	TupleDesc desc = begin_procedure(fcinfo, "wait");
	Datum ready = BoolGetDatum(wait_for_work(fcinfo, true));
	bool null = false;

	return HeapTupleGetDatum(heap_form_tuple(desc, &ready, &null));
}

/* queen_proxy.wait(queue, consumer_group, timeout, partition) returns boolean */
SQL_FUNCTION(queen_cluster_wait_in_transaction)
{
	PG_RETURN_BOOL(wait_for_work(fcinfo, false));
}

/* CALL queen_cluster.wait_any(queues, consumer_groups, timeout, INOUT ready_queues, INOUT ready_groups) */
SQL_FUNCTION(queen_cluster_wait_any)
{
	TupleDesc desc = begin_procedure(fcinfo, "wait_any");
	Datum results[2];
	bool nulls[2] = {};

	(void) wait_for_any(fcinfo, true, results);
	return HeapTupleGetDatum(heap_form_tuple(desc, results, nulls));
}

/* queen_proxy.wait_any(queues, consumer_groups, timeout) returns boolean */
SQL_FUNCTION(queen_cluster_wait_any_in_transaction)
{
	Datum results[2];

	PG_RETURN_BOOL(wait_for_any(fcinfo, false, results));
}

/* CALL queen_cluster.wait_job(queue, message_id, timeout, options, INOUT state, INOUT result, INOUT last_error) */
SQL_FUNCTION(queen_cluster_wait_job)
{
	constexpr long first_nap_ms = 10;
	constexpr int columns = 3;
	TupleDesc desc = begin_procedure(fcinfo, "wait_job");
	const TimestampTz deadline = begin_wait(fcinfo, true);
	HeapTuple answer = nullptr;
	const auto look = [&] {
		HeapTupleHeader row = DatumGetHeapTupleHeader(
			proxy_function_call("look_at_job", {fcinfo->args[0], fcinfo->args[1], fcinfo->args[3]}).value);
		Datum values[columns + 1];
		bool nulls[columns + 1];

		for (AttrNumber i = 0; i <= columns; i++)
			values[i] = GetAttributeByNum(row, (AttrNumber) (i + 1), &nulls[i]);
		if (DatumGetBool(values[columns]) || GetCurrentTimestamp() >= deadline)
			answer = SPI_copytuple(heap_form_tuple(desc, values, nulls));
		return answer != nullptr;
	};

	/* the end of a job sends no hint */
	for (long nap = first_nap_ms; !run_step(look); nap = Min(nap + nap / 2, poll_interval_ms()))
	{
		SPI_commit();
		transaction_clock_stop();
		client_sleep(Min(nap, TimestampDifferenceMilliseconds(GetCurrentTimestamp(), deadline)), PG_WAIT_EXTENSION);
		transaction_clock_start();
	}

	SPI_finish();
	return HeapTupleGetDatum(answer);
}

} // namespace queen::cluster
