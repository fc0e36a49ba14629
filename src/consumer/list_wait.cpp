/*
 * list_wait.cpp: looking at the members of a list, and sleeping for them. See list_wait.h.
 *
 * Raises. Commits after its looks, and sleeps without a snapshot, a transaction id or a lock. Runs in backends.
 */
#include "consumer/list_wait.h"

#include "hotlist/ring_news.h"
#include "log/pop/consumer.h"
#include "log/pop/dispatch.h"
#include "server/memory/row_context.h"
#include "server/processes/client.h"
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
struct Waiting : ListWait
{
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

MemberProblem
problem_of(const SetMember *member, const ConsumerState *state)
{
	const bool is_work = state->find == ConsumerFind::work_queue;

	if (member->wanted == WantedKind::no_worker || state->find == ConsumerFind::no_queue)
		return MemberProblem::none;
	if (member->wanted == (is_work ? WantedKind::log : WantedKind::work))
		return MemberProblem::wrong_kind;
	if (is_work && member->logs_only)
		return MemberProblem::only_group;
	/* only its declaration knows where the group is to start */
	return state->find == ConsumerFind::no_group ? MemberProblem::no_group : MemberProblem::none;
}

/* While another session refills the ring, a call that will not sleep until that ends must ask the tables. */
WaitLook
look_at_log(const ListWait *wait, const Consumer *consumer, const ConsumerState *state)
{
	const WaitLook found = consumer_look(consumer, state);

	if (found.ready || wait->timeout > 0 || !state->has_ring || ring_news(state->ring.ring) == RingNews::nothing)
		return found;

	ConsumerState without_ring = *state;

	without_ring.has_ring = false;
	return consumer_look(consumer, &without_ring);
}

bool
is_ready_by_tables(const ListWait *wait, SetMember *member)
{
	const Consumer consumer = {.queue = member->queue, .group = member->group, .tenant = member->tenant};
	const MemberProblem before = member->problem;
	WaitLook found = {false, hot::never, {}};
	ConsumerState state;

	find_and_follow(wait->set, member, &consumer, &state);
	member->problem = problem_of(member, &state);
	if (member->problem != MemberProblem::none)
	{
		member_set_idle(wait->set, member, hot::never);
		return member->problem != before;
	}
	if (state.find == ConsumerFind::work_queue && member->logs_only)
		raise_work_queue_denied();
	if (member->work_log != 0)
	{
		TimestampTz until;

		found.ready = take_has_work(&state.queue, &until);
		found.until = monotonic_time(until);
	}
	else if (consumer_may_take(&state))
		found = look_at_log(wait, &consumer, &state);
	if (state.find == ConsumerFind::there)
	{
		const hot::Micros next = next_look_at_group(&state);

		group_touch(&state.group);
		found.until = Min(found.until, next);
	}
	if (found.ready && state.find == ConsumerFind::no_group && wait->timeout > 0)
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
member_news_from_memory(const ListWait *wait, SetMember *member)
{
	QueueSet *set = wait->set;

	/* only a new right or an event ends a problem */
	if (member->problem == MemberProblem::denied ||
		(member->problem != MemberProblem::none && member->known != Known::nothing))
		member_set_idle(set, member, hot::never);
	if (member_is_idle(set, member))
		return RingNews::nothing;
	if (member->known == Known::place && member->work_log != 0 && wait->trusts_news)
		return RingNews::ready;
	if (member->known == Known::nothing || member->ring.id == 0)
		return RingNews::look;

	const RingNews news = ring_news(member->ring);

	if (news == RingNews::nothing)
		member_set_idle(set, member, member->until);
	return news == RingNews::ready && member->limited ? RingNews::look : news;
}

void
commit(Waiting *wait)
{
	if (!wait->must_commit || wait->is_function)
		return;
	if (wait->flush != nullptr)
		wait->flush->commit();
	else
		SPI_commit();
	/* SPI_commit has started a new transaction, which is idle while we sleep */
	Assert(!ActiveSnapshotSet() && !TransactionIdIsValid(GetTopTransactionIdIfAny()));
	transaction_clock_stop();
	wait->must_commit = false;
}

/* Returns false if the extension has been created again, so that the set has to start over. */
bool
begin_list_wait(Waiting *wait)
{
	if (!wait->must_commit)
		transaction_clock_start();
	wait->must_commit = true;
	guard_take(wait->routine);
	return queue_set_check_install(wait->set);
}

WaitLook
look_at_list(void *arg)
{
	Waiting *wait = (Waiting *) arg;
	QueueSet *set = wait->set;
	int looks = 0;

	/* the loop calls us without news to check on the extension */
	if (!queue_set_has_pending(set))
		(void) begin_list_wait(wait);
	for (int i = 0; i < set->pending.count; i++)
	{
		SetMember *member = set->pending.items[i];
		const RingNews news = member_news_from_memory(wait, member);
		bool ready = news == RingNews::ready;

		if (news == RingNews::look && !wait->must_commit && !begin_list_wait(wait))
		{
			wait->ready.count = 0;
			i = -1;
			continue;
		}
		if (news == RingNews::look)
		{
			with_row_context(wait->per_look, [&] { ready = is_ready_by_tables(wait, member); });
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

} // namespace

LocalArray<const SetMember *>
list_wait(const ListWait *request)
{
	Waiting wait = {*request, true};
	const WaitCalls calls = {.look = look_at_list, .arg = &wait, .is_called_off = request->is_called_off};

	wait.per_look = AllocSetContextCreate(CurrentMemoryContext, "queen wait", ALLOCSET_DEFAULT_SIZES);
	wait.ready.reserve(1);
	(void) queue_set_check_install(wait.set);
	(void) SPI_connect_ext(SPI_OPT_NONATOMIC);
	if (wait.rest > 0)
	{
		commit(&wait);
		client_sleep((long) (wait.rest / 1000), PG_WAIT_EXTENSION);
	}
	(void) queue_set_wait(wait.set, &calls, wait.timeout);
	board_pass_on(0);
	if (!wait.must_commit)
		transaction_clock_start();
	SPI_finish();
	MemoryContextDelete(wait.per_look);
	return wait.ready;
}

void
list_wait_pace(ListWait *wait, int64 vain_waits)
{
	constexpr int64 rest_step = 5000;
	constexpr int64 max_rest = 100000;

	/* others may be quicker once or twice, but what keeps looking ready and cannot be taken must not make us spin */
	wait->rest = Min(Max(vain_waits - 2, 0) * rest_step, max_rest);
	wait->trusts_news = vain_waits == 0;
}

bool
member_is_ready(QueueSet *set, SetMember *member)
{
	const ListWait once = {set};
	const RingNews news = member_news_from_memory(&once, member);

	return news == RingNews::look ? is_ready_by_tables(&once, member) : news == RingNews::ready;
}

} // namespace queen
