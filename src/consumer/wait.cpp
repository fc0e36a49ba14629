/*
 * wait.cpp: CALL queen.wait(), for both kinds of queues.
 *
 * Raises. Commits after each check, and sleeps without a snapshot, a transaction id or a lock. Runs in backends.
 */
#include "hotlist/ring_news.h"
#include "log/pop/consumer.h"
#include "queue/consumers.h"
#include "queue/node.h"
#include "server/calls/errors.h"
#include "server/calls/result_rows.h"
#include "server/clock.h"
#include "server/processes/client.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "workqueue/take/take.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

/* The state of a call. */
struct Wait
{
	Consumer consumer;
	bool logs_only; /* the role may use the queue only as this group */
	hot::Micros deadline;
	uint64 no_group; /* a hash of the group if the last check found it missing, otherwise 0 */
};

WaitLook
look_at_work_queue(const QueueRow *queue)
{
	TimestampTz until;
	const bool ready = take_has_work(queue, &until);

	return {ready, monotonic_time(until), {}};
}

WaitLook
look_at_queue(void *arg)
{
	Wait *wait = (Wait *) arg;
	WaitLook found = {false, hot::never, {}};
	ConsumerState state;

	guard_take("queen.wait()");
	consumer_enter(&wait->consumer, &state);
	if (state.find == ConsumerFind::there)
		group_touch(&state.group);
	if (state.find == ConsumerFind::work_queue && wait->logs_only)
		raise_work_queue_denied();
	if (state.find == ConsumerFind::work_queue && wait->consumer.partition != nullptr)
		raise_invalid(errmsg("work queue \"%s\" has no partitions", state.queue.name),
					  errhint("Leave out the argument partition."));
	if (consumer_may_take(&state))
		found = state.find == ConsumerFind::work_queue ? look_at_work_queue(&state.queue)
													   : consumer_look(&wait->consumer, &state);
	if (!found.ready)
	{
		const hot::Micros due = consumer_will_sleep(&state, wait->deadline);

		found.until = Min(found.until, due);
	}
	found.limited = state.admission.limited;
	wait->no_group = 0;
	if (state.find == ConsumerFind::no_group)
		wait->no_group =
			gate_key_of_name(own_install_id(), &state.queue.tenant, state.group.name, (int) strlen(state.group.name)) ^
			(uint64) state.queue.queue_id;
	return found;
}

WaitLook
look_and_commit(void *arg)
{
	WaitLook found;

	transaction_clock_start();
	found = look_at_queue(arg);
	SPI_commit();
	/* SPI_commit has started a new transaction, which is idle while we sleep */
	Assert(!ActiveSnapshotSet() && !TransactionIdIsValid(GetTopTransactionIdIfAny()));
	transaction_clock_stop();
	return found;
}

/*
 * There are messages for a group that does not exist. A pop as this group would create it. A caller that pops as
 * another group finds nothing and would spin, so warn it and slow it down.
 */
void
rest_without_group(const Wait *wait, hot::Micros deadline)
{
	constexpr hot::Micros rest = USECS_PER_SEC;
	static constinit struct
	{
		uint64 group;
		hot::Micros at;
		bool warned;
	} last = {};
	static constinit uint32 sleep_event = 0;

	if (last.group != wait->no_group)
		last = {wait->no_group, 0, false};
	else if (!last.warned)
	{
		last.warned = true;
		ereport(WARNING, (errcode(ERRCODE_UNDEFINED_OBJECT),
						  errmsg("queue \"%s\" has no consumer group \"%s\"", name_to_cstring(wait->consumer.queue),
								 name_to_cstring(wait->consumer.group)),
						  errhint("Pass the consumer_group that queen.pop() is called with.")));
	}
	for (hot::Micros now = monotonic_now(); last.at != 0 && now < Min(last.at + rest, deadline); now = monotonic_now())
		client_sleep((long) ((Min(last.at + rest, deadline) - now + 999) / 1000),
					 named_wait_event("QueenWait", &sleep_event));
	last.at = monotonic_now();
}

} // namespace

/* CALL queen.wait(queue, consumer_group, timeout, partition, INOUT ready) */
SQL_FUNCTION(queen_wait)
{
	const hot::Micros began = monotonic_now();
	TupleDesc type = result_row_type(fcinfo);
	Wait wait = {};
	WaitCalls calls = {look_and_commit, &wait, true, {}, false, ring_news};
	Name partition;
	int64 timeout;
	bool ready;

	guard_procedure(fcinfo, "queen.wait()", "It commits before it sleeps: CALL it on its own.");
	guard_take("queen.wait()");
	wait.consumer.group = name_argument(fcinfo, 1, "consumer_group");
	wait.consumer.queue = calls.queue = queue_argument(fcinfo, Right::consumer, &wait.consumer.group);
	wait.logs_only = !may_use_queue(fcinfo, Right::consumer, wait.consumer.queue);
	timeout = interval_argument(fcinfo, 2, "timeout", 0, max_wait);
	if (!PG_ARGISNULL(3))
	{
		partition = name_argument(fcinfo, 3, "partition");
		wait.consumer.partition = &partition;
	}
	(void) SPI_connect_ext(SPI_OPT_NONATOMIC);
	/* SPI's memory context outlives the commits */
	wait.deadline = began + timeout;
	consumer_wait_begin();
	ready = wait_for_work(&calls, timeout);
	if (ready && wait.no_group != 0)
		rest_without_group(&wait, wait.deadline);
	consumer_wait_end();
	transaction_clock_start();
	SPI_finish();
	return make_row(type, {ready});
}

/* queen_node.has_work(queue, consumer_group, partition) returns boolean: one check of queen.wait(), for a proxy */
SQL_FUNCTION(queen_node_has_work)
{
	Wait wait = {};
	WaitCalls calls = {look_at_queue, &wait, true, {}, false, ring_news};
	Name partition;
	bool ready;

	if (!DatumGetBool(DirectFunctionCall2(has_function_privilege_name,
										  CStringGetTextDatum("queen.wait(text, text, interval, text, boolean)"),
										  CStringGetTextDatum("EXECUTE"))))
		aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_PROCEDURE, "wait");
	wait.consumer.group = name_argument(fcinfo, 1, "consumer_group");
	wait.consumer.queue = calls.queue = queue_argument(fcinfo, Right::consumer, &wait.consumer.group);
	if (!PG_ARGISNULL(2))
	{
		partition = name_argument(fcinfo, 2, "partition");
		wait.consumer.partition = &partition;
	}
	(void) node_hint_is_wanted(PG_GETARG_DATUM(0), false, true);
	ready = wait_for_work(&calls, 0);
	if (ready && wait.no_group != 0)
		rest_without_group(&wait, hot::never);
	PG_RETURN_BOOL(ready);
}

} // namespace queen
