/*
 * wait_any.cpp: CALL queen.wait_any(), and its single check for a proxy.
 *
 * Raises. Commits after its looks, and sleeps without a snapshot, a transaction id or a lock. Runs in backends.
 */
#include "consumer/queue_list.h"
#include "hotlist/ring_news.h"
#include "log/pop/consumer.h"
#include "log/pop/dispatch.h"
#include "queue/node.h"
#include "server/calls/result_rows.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "workqueue/take/take.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

/* A transaction looks at so many members, so that a long list holds up no DDL. */
constexpr int looks_per_transaction = 256;

/* How often a group that does not expire is recorded as active. */
constexpr hot::Micros activity_interval = USECS_PER_HOUR;

/* The state of a call. */
struct WaitAny
{
	bool is_function; /* which cannot commit */
	QueueSet *set;
	bool sleeps;
	bool must_commit; /* the transaction has a snapshot or locks */
	MemoryContext per_look;
	LocalArray<const SetMember *> ready;
};

/* A long list must not evict the rings that pops are using. */
bool
may_have_ring(const ConsumerState *state)
{
	const hot::RingKey key = hotlist_ring_key(own_install_id(), state->queue.queue_id, state->group.group_id);
	hot::PoolStatistics pool;
	hot::RingRef ring;

	if (!hotlist_exists())
		return false;
	hot::pool_statistics(hotlist(), &pool);
	return 2 * pool.rings_used < pool.rings || hot::ring_find(hotlist(), key, &ring);
}

/* Where a log's group without a ring learns of work; 0 if only an event can help it. */
uint64
work_key(const QueueSet *set, const ConsumerState *state)
{
	if (state->at_limit)
		return admission_gate(state->admission.scope);
	return consumer_may_take(state) ? gate_key(News::queue, set->install_id, state->queue.queue_id) : 0;
}

/* Like consumer_enter, for the board. */
void
find_and_follow(QueueSet *set, SetMember *member, const Consumer *consumer, ConsumerState *state)
{
	Fallback why;

	do
	{
		CHECK_FOR_INTERRUPTS();
		consumer_find(consumer, state);
		state->has_ring = state->find == ConsumerFind::there && consumer_may_take(state) && may_have_ring(state) &&
						  group_ring(&state->queue, &state->group, &state->ring, &why);
	} while (member_follow(set, member, state->find == ConsumerFind::no_queue ? nullptr : &state->queue,
						   state->has_ring ? state->ring.ring : hot::RingRef{}, work_key(set, state)));
	member->limited = state->admission.limited;
	member->group_id = state->find == ConsumerFind::there ? state->group.group_id : 0;
}

/* When a group needs its next look even without news. */
hot::Micros
next_look_at_group(const ConsumerState *state)
{
	const hot::Micros now = monotonic_now();
	const bool expires = state->queue.options.group_expiry != option_off || state->group.expires > 0;

	/* its ring could not answer, and may not report when it can */
	if (state->has_ring && ring_news(state->ring.ring) == RingNews::look)
		return now + USECS_PER_SEC;
	return expires || state->at_limit ? consumer_will_sleep(state, hot::never) : now + activity_interval;
}

/*
 * There are messages for a group that does not exist. A caller that pops as another group finds nothing and would spin,
 * so warn it, and report the group only once a second. Returns whether to report it now.
 */
bool
slow_down(QueueSet *set, SetMember *member)
{
	const hot::Micros now = monotonic_now();

	if (member->no_group > 0 && now < member->until)
	{
		member_set_idle(set, member, member->until);
		return false;
	}
	if (member->no_group == 1)
		ereport(WARNING, (errcode(ERRCODE_UNDEFINED_OBJECT),
						  errmsg("queue \"%s\" has no consumer group \"%s\"", name_to_cstring(member->queue),
								 name_to_cstring(member->group)),
						  errhint("Pass the consumer_group that queen.pop() is called with.")));
	member->no_group = (uint8) Min(member->no_group + 1, 2);
	member_set_idle(set, member, now + USECS_PER_SEC);
	return true;
}

bool
is_ready_by_tables(const WaitAny *wait, SetMember *member)
{
	const Consumer consumer = {member->queue, member->group};
	WaitLook found = {false, hot::never, {}};
	ConsumerState state;

	find_and_follow(wait->set, member, &consumer, &state);
	if (state.find == ConsumerFind::work_queue && member->logs_only)
		raise_work_queue_denied();
	if (member->work_log != 0)
	{
		TimestampTz until;

		found.ready = take_has_work(&state.queue, &until);
		found.until = monotonic_time(until);
	}
	else if (consumer_may_take(&state))
		found = consumer_look(&consumer, &state);
	if (state.find == ConsumerFind::there)
	{
		const hot::Micros next = next_look_at_group(&state);

		group_touch(&state.group);
		found.until = Min(found.until, next);
	}
	if (found.ready && state.find == ConsumerFind::no_group && wait->sleeps)
		return slow_down(wait->set, member);
	member->no_group = 0;
	member->known = Known::place;
	member->until = found.until;
	if (!found.ready)
		member_set_idle(wait->set, member, found.until);
	return found.ready;
}

/* Returns look if shared memory does not have the answer. */
RingNews
member_news_from_memory(QueueSet *set, SetMember *member)
{
	if (member_is_idle(set, member))
		return RingNews::nothing;
	if (member->known == Known::nothing || member->ring.id == 0)
		return RingNews::look;

	const RingNews news = ring_news(member->ring);

	if (news == RingNews::nothing)
		member_set_idle(set, member, member->until);
	return news == RingNews::ready && member->limited ? RingNews::look : news;
}

void
commit(WaitAny *wait)
{
	if (!wait->must_commit || wait->is_function)
		return;
	SPI_commit();
	/* SPI_commit has started a new transaction, which is idle while we sleep */
	Assert(!ActiveSnapshotSet() && !TransactionIdIsValid(GetTopTransactionIdIfAny()));
	transaction_clock_stop();
	wait->must_commit = false;
}

/* Returns false if the extension has been created again, so that the set has to start over. */
bool
begin(WaitAny *wait)
{
	if (!wait->must_commit)
		transaction_clock_start();
	wait->must_commit = true;
	guard_take("queen.wait_any()");
	return queue_set_check_install(wait->set);
}

WaitLook
look(void *arg)
{
	WaitAny *wait = (WaitAny *) arg;
	QueueSet *set = wait->set;
	int looks = 0;

	/* the loop calls us without news to check on the extension */
	if (!queue_set_has_pending(set))
		(void) begin(wait);
	for (int i = 0; i < set->pending.count; i++)
	{
		SetMember *member = set->pending.items[i];
		const RingNews news = member_news_from_memory(set, member);
		bool ready = news == RingNews::ready;

		if (news == RingNews::look && !wait->must_commit && !begin(wait))
		{
			wait->ready.count = 0;
			i = -1;
			continue;
		}
		if (news == RingNews::look)
		{
			MemoryContext caller = MemoryContextSwitchTo(wait->per_look);

			ready = is_ready_by_tables(wait, member);
			MemoryContextSwitchTo(caller);
			MemoryContextReset(wait->per_look);
			if (++looks % looks_per_transaction == 0)
				commit(wait);
		}
		if (ready)
			wait->ready.append(member);
	}
	/* the end of the call commits, too */
	if (wait->ready.count == 0)
		commit(wait);
	return {wait->ready.count > 0};
}

Cell
names_cell(const WaitAny *wait, Name SetMember::*name)
{
	auto *names = (Datum *) palloc(sizeof(Datum) * (Size) wait->ready.count);

	for (int i = 0; i < wait->ready.count; i++)
		names[i] = name_datum(wait->ready.items[i]->*name);
	return datum_cell(PointerGetDatum(construct_array(names, wait->ready.count, TEXTOID, -1, false, TYPALIGN_INT)));
}

/* Returns the row (ready_queues, ready_groups) for fcinfo. The list and the grants are those of call. */
Datum
wait_for_list(FunctionCallInfo fcinfo, FunctionCallInfo call, int64 timeout)
{
	WaitAny wait = {.is_function = call != fcinfo};
	const WaitCalls calls = {look, &wait};
	/* the caller's memory context outlives the commits */
	QueueList *list = queue_list_open(call, true);

	wait.set = list->set;
	wait.sleeps = timeout > 0;
	wait.must_commit = true;
	wait.per_look = AllocSetContextCreate(CurrentMemoryContext, "queen wait", ALLOCSET_DEFAULT_SIZES);
	wait.ready.reserve(1);
	(void) queue_set_check_install(wait.set);
	if (SPI_connect_ext(SPI_OPT_NONATOMIC) != SPI_OK_CONNECT)
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("could not connect to SPI")));
	(void) queue_set_wait(wait.set, &calls, timeout);
	board_pass_on(0);
	if (!wait.must_commit)
		transaction_clock_start();
	SPI_finish();

	const Datum result = make_row(fcinfo, {names_cell(&wait, &SetMember::queue), names_cell(&wait, &SetMember::group)});

	MemoryContextDelete(wait.per_look);
	queue_list_close(list);
	return result;
}

} // namespace

QUEEN_FUNCTION(queen_wait_any)
QUEEN_FUNCTION(queen_node_which_have_work)

/* CALL queen.wait_any(queues, consumer_groups, timeout, INOUT ready_queues, INOUT ready_groups) */
Datum
queen_wait_any(PG_FUNCTION_ARGS)
{
	guard_procedure(fcinfo, "queen.wait_any()", "It commits before it sleeps: CALL it on its own.");
	guard_take("queen.wait_any()");
	if (PG_ARGISNULL(2))
		raise_null_argument("timeout");
	return wait_for_list(fcinfo, fcinfo, interval_in_range(PG_GETARG_INTERVAL_P(2), "timeout", 0, max_wait));
}

/* queen_node.which_have_work(queues, consumer_groups): one check of queen.wait_any(), under the caller's grants for that */
Datum
queen_node_which_have_work(PG_FUNCTION_ARGS)
{
	auto *call = (FunctionCallInfo) palloc0(SizeForFunctionCallInfo(2));
	FmgrInfo info = {};

	info.fn_oid = DatumGetObjectId(DirectFunctionCall1(regprocin, CStringGetDatum("queen.wait_any")));
	if (!DatumGetBool(DirectFunctionCall2(has_function_privilege_id, ObjectIdGetDatum(info.fn_oid),
										  CStringGetTextDatum("EXECUTE"))))
		aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_PROCEDURE, "wait_any");
	guard_take("queen.wait_any()");
	InitFunctionCallInfoData(*call, &info, 2, InvalidOid, nullptr, nullptr);
	call->args[0] = fcinfo->args[0];
	call->args[1] = fcinfo->args[1];
	if (!PG_ARGISNULL(0))
		(void) node_hint_is_wanted(PG_GETARG_DATUM(0), true, true);
	return wait_for_list(fcinfo, call, 0);
}

} // namespace queen
