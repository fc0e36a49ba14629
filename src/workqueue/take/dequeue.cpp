/*
 * dequeue.cpp: queen.dequeue and queen.dequeue_many.
 *
 * Raises. Locks: see take.cpp; completing waits for rows, as queen.complete does. Runs in backends.
 */
#include "queue/consumers.h"
#include "server/calls/errors.h"
#include "server/calls/result_rows.h"
#include "server/clock.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "wakeup/waiting.h"
#include "workqueue/end/verdicts.h"
#include "workqueue/rows/delivery_rows.h"
#include "workqueue/take/take.h"

namespace queen
{

namespace
{

/* The arguments of a call. */
struct Dequeue
{
	Name queue;
	int64 max_messages;
	int64 visibility; /* 0: the queue's */
	FunctionCallInfo fcinfo;
	TakeMode mode;
	bool has_converted; /* a guessed log, whose timers wait for our commit */
};

/* Find the work queue. A missing one is not an error, since its first enqueue may not have committed yet. */
bool
find_queue(Dequeue *dequeue, QueueRow *row)
{
	const Name name = dequeue->queue;
	const bool found = queue_find(setting_tenant(), name, row);

	if (found)
	{
		dequeue->has_converted |= row->kind == QueueKind::log;
		queue_use_for_work(row, dequeue->mode == TakeMode::bulk ? "Take messages of a log queue with queen.pop_many()."
																: "Take messages of a log queue with queen.pop().");
		consumer_note(row->queue_id, 0);
	}
	else
		consumer_note_missing(name);
	return found;
}

/* Find the queue, and register for its wakeups. */
bool
enter(Dequeue *dequeue, QueueRow *row)
{
	const Name name = dequeue->queue;
	const Oid install_id = own_install_id();
	WaitFor what;
	bool found;

	do
	{
		CHECK_FOR_INTERRUPTS();
		what = {};
		found = find_queue(dequeue, row);
		if (!found)
			what.event = gate_key_of_name(install_id, setting_tenant(), name.data, name.size);
		else
		{
			what.event = gate_key(News::queue_event, install_id, row->queue_id);
			if (!row->paused)
				what.work = gate_key(News::queue, install_id, row->queue_id);
		}
	} while (gates_enter(&what));
	return found;
}

TakeResult
take(Dequeue *dequeue, const QueueRow *queue)
{
	const int64 visibility = dequeue->visibility != 0 ? dequeue->visibility : queue->options.visibility_timeout;

	return queue->paused ? TakeResult{}
						 : take_messages(dequeue->fcinfo, queue, dequeue->max_messages, visibility, dequeue->mode);
}

WaitLook
look(void *arg)
{
	Dequeue *dequeue = (Dequeue *) arg;
	WaitLook found = {false, core::hotlist::never, {}};
	QueueRow queue;

	if (enter(dequeue, &queue))
	{
		const TakeResult taken = take(dequeue, &queue);

		found.ready = taken.count > 0 || taken.must_commit || dequeue->has_converted;
		found.until = monotonic_time(taken.until);
	}
	return found;
}

Datum
dequeue_call(FunctionCallInfo fcinfo, const char *function, DeliveryForm form)
{
	Dequeue dequeue = {};
	QueueRow queue;
	int64 wait = 0;

	check_before_wait(fcinfo, 3, [&] {
		guard_take(function, "queen.complete() and queen.retry()");
		dequeue.queue = queue_argument(fcinfo, Right::consumer);
		dequeue.max_messages = count_argument(fcinfo, 1, "max_messages", 1, max_dequeue_messages);
		if (!PG_ARGISNULL(2))
			dequeue.visibility = interval_argument(fcinfo, 2, "visibility", min_visibility, max_visibility);
		wait = interval_argument(fcinfo, 3, "wait", 0, max_wait);
	});
	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
	if (form == DeliveryForm::delivery)
		check_result_type(fcinfo, "queen.delivery", 11);
	/* sleeping would keep the completions uncommitted, and their rows locked */
	if (form == DeliveryForm::json && complete_before_take(fcinfo, 4))
		wait = 0;
	dequeue.fcinfo = fcinfo;
	dequeue.mode = form == DeliveryForm::json ? TakeMode::bulk : TakeMode::plain;
	if (wait > 0)
	{
		const WaitCalls calls = {look, &dequeue, false, dequeue.queue, true};

		consumer_wait_begin();
		(void) wait_for_work(&calls, wait);
		consumer_wait_end();
	}
	else if (find_queue(&dequeue, &queue))
		(void) take(&dequeue, &queue);
	return (Datum) 0;
}

} // namespace

/* queen.dequeue(queue, max_messages, visibility, wait) returns setof queen.delivery */
SQL_FUNCTION(queen_dequeue)
{
	return dequeue_call(fcinfo, "queen.dequeue()", DeliveryForm::delivery);
}

/*
 * queen.dequeue_many(queue, max_messages, visibility, wait, message_ids, receipts, results)
 * returns setof record
 */
SQL_FUNCTION(queen_dequeue_many)
{
	return dequeue_call(fcinfo, "queen.dequeue_many()", DeliveryForm::json);
}

} // namespace queen
