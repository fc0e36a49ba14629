/*
 * take.cpp: the steps of a dequeue, which take_in_order lists. See take.h and README.md.
 *
 * Raises. Locks: the rows that are taken, without waiting, to the end of the transaction. Runs in backends.
 */
#include "workqueue/take/take.h"

#include "message/failed_deliveries.h"
#include "queue/consumers.h"
#include "queue/node.h"
#include "server/memory/kept_memory.h"
#include "server/transactions/test_mode.h"
#include "workqueue/counts/shard_choice.h"
#include "workqueue/take/bulk.h"
#include "workqueue/take/side_line.h"
#include "workqueue/take/take_limits.h"
#include "workqueue/take/take_scan.h"
#include "workqueue/take/turns.h"

namespace queen
{

namespace
{

/*
 * Keys that the ledger has no room for must be looked up to see whether they are at a limit. A call that has nothing to
 * return looks up so many in vain, in steps between which it looks for other work. The next call continues.
 */
constexpr int64 max_lookups = 100000;
constexpr int64 lookups_of_step = 1000;

/* A call that has something to return does so for this many keys for each message that it lacks. */
constexpr int64 lookups_of_message = 10;

/* About what a statement allocates to take, print and complete a small job. */
constexpr Size memory_of_job = 4096;

/* Take messages of one priority. For patience, see key_rotation_open. Returns how many keys were looked up in vain. */
int64
take_of_priority(Take *take, int16 priority, int64 patience = 0)
{
	KeyRotation rotation;
	DueRetries retries;

	/* lots decide, so that neither the side line nor the keys can starve the other */
	if (rates_count_jobs(take->queue) && pg_prng_bool(&pg_global_prng_state))
		side_line_take(take, priority);
	if (is_done(take))
		return 0;
	turns_begin(take, &rotation, priority, patience);
	retries_begin(take, &retries, &rotation);
	if (key_rotation_is_needed(&rotation))
		turns_take(take, &rotation, &retries);
	else
		take_keyless(take, priority);
	retries_look_ahead(take, &retries);
	turns_end(take, &rotation);
	retries_end(&retries);
	side_line_take(take, priority);
	return rotation.vain;
}

/* Returns false if no key was skipped. */
bool
first_unsearched(const Take *take, int16 *priority)
{
	for (*priority = priority_high; *priority >= priority_low; --*priority)
		if (take->unsearched[*priority - priority_low])
			return true;
	return false;
}

/* One step of the search among the keys that were skipped. Returns its cost in lookups. */
int64
take_of_skipped_keys(Take *take)
{
	int64 lookups = 0;
	int16 priority;

	while (!is_done(take) && first_unsearched(take, &priority))
	{
		const int64 lacking = take->max_messages - take->taken.count;
		const int64 patience = Max(lacking * lookups_of_message, take->taken.count == 0 ? lookups_of_step : 0);

		/* so that it does not meet the retries that it has taken */
		message_table_flush(&take->messages);
		/* no step is free, or the search might never end */
		lookups += Max(take_of_priority(take, priority, patience), 1);
		if (take->unsearched[priority - priority_low])
			break; /* out of patience */
	}
	return lookups;
}

/* The keys that were skipped come after all other work, so that they alone pay for not fitting into memory. */
void
take_by_priority(Take *take)
{
	int64 lookups = 0;
	int16 priority;

	do
	{
		for (priority = priority_high; priority >= priority_low; priority--)
			lookups += take_of_priority(take, priority);
		lookups += take_of_skipped_keys(take);
		take->now = GetCurrentTimestamp();
	} while (take->taken.count == 0 && !is_done(take) && first_unsearched(take, &priority) && lookups < max_lookups);
	if (!is_done(take) && first_unsearched(take, &priority))
		take->taken.until = take->now;
}

/* If the call has ended at a rate of the queue that counts only new jobs, take the others. */
void
take_past_rate(Take *take)
{
	if (!take->at_limit || !only_new_jobs_are_refused(take))
		return;
	take->at_limit = false;
	take->past_rate = true;
	message_table_flush(&take->messages);
	for (int16 priority = priority_high; priority >= priority_low && !is_done(take); priority--)
	{
		KeyRotation no_keys = {.any = {{.priority = priority}}};
		DueRetries retries;

		side_line_take(take, priority);
		if (is_done(take))
			break;
		retries_begin(take, &retries, &no_keys);
		retries_look_ahead(take, &retries);
		retries_end(&retries);
	}
}

void
take_open(Take *take)
{
	message_table_open(&take->messages, RowExclusiveLock);
	work_admission_open(&take->admission, take->queue);
	bulk_begin(take);
	take->now = GetCurrentTimestamp();
	take->per_row = AllocSetContextCreate(CurrentMemoryContext, "queen take", ALLOCSET_DEFAULT_SIZES);
}

void
take_close(Take *take)
{
	Assert(take->taken.count <= take->max_messages);
	take->taken.passed = take->passed.since != DT_NOEND;
	if (take->taken.passed && !test_mode.is_on)
		passed_by_note(&take->passed);
	if (take->taken.count == 0)
		look_again_at(take, admission_retry_at(&take->admission));
	MemoryContextDelete(take->per_row);
	/* in this order, the indexes of the two tables are not locked at the same time */
	message_table_close(&take->messages);
	admission_close(&take->admission);
}

void
take_in_order(Take *take)
{
	Assert(take->look_only == (take->fcinfo == nullptr && take->worker == nullptr));
	if (take_marks_show_none(own_install_id(), take->queue->log_id, &take->taken.until))
		return;
	take_open(take);
	/* at a limit of the whole queue, the take is done, and the other steps do nothing */
	if (!limits_refuse(take))
		take_passed_by(take);
	take_by_priority(take);
	take_past_rate(take);
	side_line_search(take);
	take_last_resort(take);
	take_close(take);
}

TakeResult
deliver(Take *take)
{
	const QueueRow *queue = take->queue;

	node_check_current();
	Assert(take->max_messages > 0);
	Assert(!IsolationUsesXactSnapshot());
	take->shard = shard_choice_draw(own_install_id(), queue->log_id);
	/* a failing delivery would undo an uncommitted burial */
	take->taken.must_commit = failed_delivery_message_buried(own_install_id(), queue->log_id);
	if (!take->taken.must_commit)
		take_in_order(take);
	if (take->taken.count > 0)
		consumer_note(queue->queue_id, 0, take->taken.count);
	keep_memory_for(memory_of_job * (Size) take->taken.count);
	return take->taken;
}

} // namespace

TakeResult
take_messages(FunctionCallInfo fcinfo, const QueueRow *queue, int64 max_messages, int64 visibility, TakeMode mode)
{
	Take take = {fcinfo, queue, max_messages, visibility, mode};

	return deliver(&take);
}

TakeResult
take_for_worker(WorkerDeliveries *worker, const QueueRow *queue, int64 max_messages)
{
	Take take = {nullptr, queue, max_messages, lessee_lease_time(worker->lessee, queue), TakeMode::bulk, false, worker};

	return deliver(&take);
}

bool
take_has_work(const QueueRow *queue, TimestampTz *until)
{
	Take take = {.queue = queue, .max_messages = 1, .look_only = true};

	take_in_order(&take);
	*until = take.taken.until;
	return take.taken.count > 0 || take.taken.must_commit;
}

} // namespace queen
