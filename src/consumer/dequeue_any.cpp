/*
 * dequeue_any.cpp: queen.dequeue_any.
 *
 * Raises. Locks: see workqueue/take/take.cpp; completing waits for rows, as queen.acknowledge does. Runs in backends.
 */
#include <algorithm>
#include <tuple>

#include "consumer/queue_list.h"
#include "message/failed_deliveries.h"
#include "queue/consumers.h"
#include "server/calls/result_rows.h"
#include "server/rights/guards.h"
#include "workqueue/end/verdicts.h"
#include "workqueue/rows/queue_turns.h"
#include "workqueue/take/take.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

/* A queue that may have work. */
struct Contender
{
	SetMember *member;
	int64 turn;	 /* the least comes first */
	uint32 draw; /* among equal turns */
};

/* The state of a call. */
struct DequeueAny
{
	FunctionCallInfo fcinfo;
	QueueSet *set;
	int64 most;
	int64 visibility; /* 0: each queue's */
	bool in_order;
	MemoryContext per_take;
	LocalArray<Contender> contenders;
	int64 count;
	bool must_commit;
	bool alone; /* nothing more may be taken */
};

bool
is_done(const DequeueAny *call)
{
	return call->alone || call->count == call->most;
}

/* Errors come before the first delivery, because its rollback would count as a failed attempt. */
void
find_contenders(DequeueAny *call)
{
	QueueSet *set = call->set;

	call->contenders.count = 0;
	for (SetMember *member : set->pending)
	{
		QueueRow queue;

		if (member->known == Known::nothing)
		{
			MemoryContextReset(call->per_take);
			if (member_find(set, member, &queue))
				queue_check_kind(&queue, QueueKind::work, "Take messages of a log queue with queen.pop().");
			if (member->queue_id != 0)
				consumer_note(member->queue_id, 0);
			member->known = Known::place;
		}
		if (member->work_log == 0)
			member_set_idle(set, member, hot::never);
		if (member_is_idle(set, member))
			continue;
		/* a failing delivery, of whichever queue, would undo an uncommitted burial */
		if (failed_delivery_message_buried(set->install_id, member->work_log))
			call->alone = call->must_commit = true;
		if (!call->in_order)
			queue_turn(set->install_id, member->queue_id, &member->turn);
		call->contenders.append(
			{member, call->in_order ? call->contenders.count : member->turn, pg_prng_uint32(&pg_global_prng_state)});
	}
}

/* A queue that had to skip a message, to deliver it alone, comes first in the next call. */
void
note_turn(const DequeueAny *call, SetMember *member, bool again)
{
	/* distinct, even if the clock is coarse */
	static constinit int64 last = 0;

	last = Max(last + 1, monotonic_now());
	member->turn = again ? 0 : last;
	queue_turn_note(call->set->install_id, member->queue_id, member->turn);
}

/* Take up to share messages. Returns true if the queue may have more. */
bool
take_from(DequeueAny *call, SetMember *member, int64 share)
{
	const bool after_others = call->count > 0;
	QueueRow queue;

	MemoryContextReset(call->per_take);
	(void) member_find(call->set, member, &queue);
	/* paused, dropped or replaced a moment ago */
	if (member->work_log == 0)
	{
		member->known = Known::nothing;
		return false;
	}

	const int64 visibility = call->visibility != 0 ? call->visibility : queue.options.visibility_timeout;
	const TakeResult taken =
		take_messages(call->fcinfo, &queue, share, visibility, after_others ? TakeMode::after_others : TakeMode::plain);

	call->count += taken.count;
	call->must_commit |= taken.must_commit;
	call->alone = taken.alone;
	if (taken.count == 0 && !taken.must_commit && !taken.passed)
		member_set_idle(call->set, member, monotonic_time(taken.until));
	else if (!call->in_order)
		note_turn(call, member, taken.passed && after_others);
	if (board_held() == member->work && (taken.count > 0 || member->known == Known::idle))
		board_pass_on(0);
	/* so that a second take does not meet these messages */
	CommandCounterIncrement();
	return taken.count == share && !taken.passed && !taken.must_commit;
}

/* Each queue gets an equal share of what is lacking. What some leave goes to the others, in further laps. */
void
take_in_laps(DequeueAny *call)
{
	const auto is_later = [](const Contender &a, const Contender &b) {
		return std::tie(a.turn, a.draw) > std::tie(b.turn, b.draw);
	};
	Contender *const first = call->contenders.begin();
	Contender *end = call->contenders.end();

	while (end > first && !is_done(call))
	{
		const int64 share = call->in_order ? call->most : Max((call->most - call->count) / (end - first), 1);

		/* a heap, since a call may need only one of thousands */
		for (Contender *last = first; last < end; last++)
			std::push_heap(first, last + 1, is_later);
		for (int64 left = end - first; left > 0 && !is_done(call); left--)
		{
			SetMember *&member = first[left - 1].member;

			std::pop_heap(first, first + left, is_later);
			if (!take_from(call, member, Min(share, call->most - call->count)))
				member = nullptr;
		}
		end = std::remove_if(first, end, [](const Contender &contender) { return contender.member == nullptr; });
	}
}

WaitLook
look(void *arg)
{
	DequeueAny *call = (DequeueAny *) arg;
	MemoryContext caller = MemoryContextSwitchTo(call->per_take);

	(void) queue_set_check_install(call->set);
	find_contenders(call);
	take_in_laps(call);
	MemoryContextSwitchTo(caller);
	return {call->count > 0 || call->must_commit};
}

} // namespace

QUEEN_FUNCTION(queen_dequeue_any)

/*
 * queen.dequeue_any(queues, max_messages, visibility, wait, in_order, message_ids, receipts, results)
 * returns setof queen.delivery
 */
Datum
queen_dequeue_any(PG_FUNCTION_ARGS)
{
	DequeueAny call = {fcinfo};
	QueueList *list = nullptr;
	int64 wait = 0;

	check_before_wait(fcinfo, 3, [&] {
		guard_take("queen.dequeue_any()", "queen.acknowledge() and queen.reject()");
		list = queue_list_open(fcinfo, false);
		call.most = count_argument(fcinfo, 1, "max_messages", 1, max_dequeue_messages);
		if (!PG_ARGISNULL(2))
			call.visibility = interval_in_range(PG_GETARG_INTERVAL_P(2), "visibility", min_visibility, max_visibility);
		if (PG_ARGISNULL(3))
			raise_null_argument("wait");
		wait = interval_in_range(PG_GETARG_INTERVAL_P(3), "wait", 0, max_wait);
		if (PG_ARGISNULL(4))
			raise_null_argument("in_order");
		call.in_order = PG_GETARG_BOOL(4);
	});
	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
	check_result_type(fcinfo, "queen.delivery", 11);
	/* sleeping would keep the completions uncommitted, and their rows locked */
	if (complete_before_take(fcinfo, 5))
		wait = 0;
	call.set = list->set;
	call.per_take = AllocSetContextCreate(CurrentMemoryContext, "queen dequeue", ALLOCSET_DEFAULT_SIZES);
	call.contenders.reserve(1);

	const WaitCalls calls = {look, &call, false, {}, wait > 0};

	(void) queue_set_wait(call.set, &calls, wait);
	/* it was woken for one queue, and has taken from others */
	board_pass_on(1);
	MemoryContextDelete(call.per_take);
	queue_list_close(list);
	return (Datum) 0;
}

} // namespace queen
