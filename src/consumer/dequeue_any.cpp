/*
 * dequeue_any.cpp: queen.dequeue_any.
 *
 * Raises. Locks: see workqueue/take/take.cpp; completing waits for rows, as queen.complete does. Runs in backends.
 */
#include "consumer/laps.h"
#include "consumer/queue_list.h"
#include "queue/consumers.h"
#include "server/calls/result_rows.h"
#include "server/rights/guards.h"
#include "workqueue/end/verdicts.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

struct DequeueAny : Laps
{
	FunctionCallInfo fcinfo;
	int64 visibility; /* 0: each queue's */
	MemoryContext per_take;
};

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
			while (member_find(set, member, &queue) && queue.kind != QueueKind::work)
				queue_use_for_work(&queue, "Take messages of a log queue with queen.pop().");
			if (member->queue_id != 0)
				consumer_note(member->queue_id, 0);
			member->known = Known::place;
		}
		if (member->work_log == 0)
			member_set_idle(set, member, hot::never);
		if (!member_is_idle(set, member))
			laps_enter(call, member);
	}
}

bool
dequeue_from(Laps *laps, SetMember *member, int64 share)
{
	const auto *call = static_cast<DequeueAny *>(laps);
	const TakeMode mode = call->count > 0 ? TakeMode::after_others : TakeMode::plain;
	QueueRow queue;

	MemoryContextReset(call->per_take);
	if (!laps_find_work_queue(laps, member, &queue))
		return false;

	const int64 visibility = call->visibility != 0 ? call->visibility : queue.options.visibility_timeout;

	return laps_note_jobs(laps, member, take_messages(call->fcinfo, &queue, share, visibility, mode), share);
}

WaitLook
look_for_jobs(void *arg)
{
	DequeueAny *call = (DequeueAny *) arg;
	MemoryContext caller = MemoryContextSwitchTo(call->per_take);

	(void) queue_set_check_install(call->set);
	find_contenders(call);
	laps_run(call);
	MemoryContextSwitchTo(caller);
	return {call->count > 0 || call->must_commit};
}

} // namespace

/*
 * queen.dequeue_any(queues, max_messages, visibility, wait, in_order, message_ids, receipts, results)
 * returns setof queen.delivery
 */
SQL_FUNCTION(queen_dequeue_any)
{
	DequeueAny call = {{.take = dequeue_from}, fcinfo};
	QueueList *list = nullptr;
	int64 wait = 0;

	check_before_wait(fcinfo, 3, [&] {
		guard_take("queen.dequeue_any()", "queen.complete() and queen.retry()");
		list = queue_list_open(fcinfo, ListUse::dequeue);
		call.most = count_argument(fcinfo, 1, "max_messages", 1, max_dequeue_messages);
		if (!PG_ARGISNULL(2))
			call.visibility = interval_argument(fcinfo, 2, "visibility", min_visibility, max_visibility);
		wait = interval_argument(fcinfo, 3, "wait", 0, max_wait);
		require_argument(fcinfo, 4, "in_order");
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

	const WaitCalls calls = {look_for_jobs, &call, false, {}, wait > 0};

	(void) queue_set_wait(call.set, &calls, wait);
	/* it was woken for one queue, and has taken from others */
	board_pass_on(1);
	MemoryContextDelete(call.per_take);
	queue_list_close(list);
	return (Datum) 0;
}

} // namespace queen
