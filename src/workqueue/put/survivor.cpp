/*
 * survivor.cpp: jobs that stand for dropped duplicates. See survivor.h.
 *
 * Raises. Locks: none beyond the caller's. Runs in backends.
 */
#include "workqueue/put/survivor.h"

#include "server/calls/uuids.h"
#include "workqueue/put/moves.h"
#include "workqueue/rows/receipts.h"

namespace queen
{

TimestampTz
expiry_of_duplicate(const PutTarget *target, const WorkMessage *duplicate)
{
	return expiry_of_new(&target->queue, duplicate->ttl, Max(target->now, duplicate->deliver_at));
}

void
survivor_merge_delayed(PutTarget *target, TimerTable *timers, TimerRow *timer, const WorkMessage *duplicate)
{
	TimerMessage before;

	timer_message_read(timer->values, timer->nulls, &before);

	const int16 priority = Max(before.priority, duplicate->priority);
	/* nobody knows when one with needs would have started */
	const TimestampTz wanted = (duplicate->flow & flow_needs_unmet) != 0 ? DT_NOEND : duplicate->deliver_at;
	const TimestampTz start = Max(target->now, Min(before.deliver_at, wanted));
	const TimestampTz expiry = Max(expiry_of_new(&target->queue, before.ttl, Max(start, before.deliver_at)),
								   expiry_of_duplicate(target, duplicate));
	const int64 ttl = expiry != expires_never ? expiry - start : 0;

	if (start == target->now)
	{
		before.priority = priority;
		before.ttl = ttl;
		job_move_from_timer(target, job_of_timer(&before));
		message_table_flush(&target->messages);
		timer_delete(timers, timer);
	}
	else if (start != before.deliver_at || priority != before.priority || ttl != before.ttl)
	{
		keyed_row_put(timer, timer_col_deliver_at, TimestampTzGetDatum(start));
		keyed_row_put(timer, timer_col_updated_at, TimestampTzGetDatum(target->now));
		keyed_row_put(timer, timer_col_priority, Int16GetDatum(priority));
		keyed_row_put(timer, timer_col_ttl, Int64GetDatum(ttl));
		timer->nulls[timer_col_ttl] = ttl == 0;
		timer_update(timers, timer);
	}
}

void
survivor_merge_waiting(PutTarget *target, const MessageRow *survivor, const WorkMessage *duplicate)
{
	MessageRow row = *survivor;

	message_set_expiry(&row, Max(row.expires_at, expiry_of_duplicate(target, duplicate)));
	row.priority = Max(row.priority, duplicate->priority);

	const TimestampTz start = Max(target->now, duplicate->deliver_at);

	if (row.in_flight && row.visible_at > start && !message_is_waiting(&row, start))
	{
		const bool is_more_urgent = row.priority > survivor->priority;

		if (message_is_postponed(&row) && (is_more_urgent || (duplicate->flow & flow_needs_unmet) == 0))
			row.visible_at = start;
		/* only a more urgent duplicate cuts a retry delay short, or frequent ones would use up the attempts */
		else if (is_more_urgent)
			row.visible_at = Max(start, DatumGetTimestampTz(row.values[message_col_delivered_at]));
	}
	if (row.priority != survivor->priority || row.visible_at != survivor->visible_at ||
		row.expires_at != survivor->expires_at)
		message_revise(&target->messages, survivor, &row, target->queue.queue_id);
	else
		message_leave(&target->messages, survivor, target->queue.queue_id);
}

void
survivor_merge_running(PutTarget *target, const MessageRow *survivor, const WorkMessage *duplicate)
{
	if (expiry_of_duplicate(target, duplicate) > survivor->expires_at)
		job_note_add(survivor->log_id, uuid_from_datum(survivor->values[message_col_id]), JobNote::wanted);
}

namespace
{

struct Remembered
{
	core::Uuid running;
	TransactionId xid; /* of the subtransaction, so that a rollback to a savepoint cancels it */
	WorkMessage successor;
	const char *own_queue; /* its name, if this session has taken the running job */
	Remembered *previous;  /* what such a rollback leaves */
};

/* In TopTransactionContext. */
constinit HTAB *remembered = nullptr;

void
create_table()
{
	auto *callback =
		(MemoryContextCallback *) MemoryContextAllocZero(TopTransactionContext, sizeof(MemoryContextCallback));
	HASHCTL control = {};

	callback->func = [](void *) { remembered = nullptr; };
	MemoryContextRegisterResetCallback(TopTransactionContext, callback);
	control.keysize = sizeof(core::Uuid);
	control.entrysize = sizeof(Remembered);
	control.hcxt = TopTransactionContext;
	remembered = hash_create("queen successors", 16, &control, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
}

/* A successor without content stands for none. */
void
remember(const core::Uuid &running, const WorkMessage &successor, const char *own_queue = nullptr)
{
	Remembered next = {running, GetCurrentTransactionId(), successor, own_queue, nullptr};

	if (remembered == nullptr)
		create_table();
	if (const auto *entry = (const Remembered *) hash_search(remembered, &running, HASH_FIND, nullptr))
	{
		next.previous = (Remembered *) MemoryContextAlloc(TopTransactionContext, sizeof(Remembered));
		*next.previous = *entry;
	}
	*(Remembered *) hash_search(remembered, &running, HASH_ENTER, nullptr) = next;
}

/* What rollbacks to savepoints have left of an entry; null if that is no successor. */
const Remembered *
current_of(const Remembered *entry)
{
	while (entry != nullptr && !TransactionIdIsCurrentTransactionId(entry->xid))
		entry = entry->previous;
	return entry != nullptr && entry->successor.content != 0 ? entry : nullptr;
}

} // namespace

void
successor_remember(const QueueRow *queue, const MessageRow *running, const WorkMessage *successor)
{
	const core::Uuid id = uuid_from_datum(running->values[message_col_id]);
	const WorkMessage *first = successor_of(id);
	WorkMessage next = first != nullptr ? *first : *successor;
	/* the handlers of a library's worker send on other connections */
	const bool is_own = running->tag.worker == 0 && !running->nulls[message_col_receipt] &&
						receipt_is_of(DatumGetUUIDP(running->values[message_col_receipt]), MyProcPid);

	/* further duplicates are duplicates of the first */
	if (first != nullptr && successor->priority <= next.priority)
		return;
	next.priority = successor->priority;
	next.order = 0;
	if (first == nullptr)
	{
		const MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

		next.content = datumCopy(next.content, false, -1);
		if (next.headers != nullptr)
			next.headers = (Jsonb *) DatumGetPointer(datumCopy(PointerGetDatum(next.headers), false, -1));
		MemoryContextSwitchTo(caller);
	}
	remember(id, next, is_own ? MemoryContextStrdup(TopTransactionContext, queue->name) : nullptr);
}

void
successor_forget(const core::Uuid &running)
{
	if (successor_of(running) != nullptr)
		remember(running, {});
}

const WorkMessage *
successor_of(const core::Uuid &running)
{
	if (remembered == nullptr)
		return nullptr;

	const Remembered *entry = current_of((const Remembered *) hash_search(remembered, &running, HASH_FIND, nullptr));

	return entry != nullptr ? &entry->successor : nullptr;
}

/* Only once, because in a pool of connections the sender may well be somebody else. */
void
successors_warn()
{
	static constinit bool warned = false;
	const char *queue = nullptr;
	HASH_SEQ_STATUS all;

	if (remembered == nullptr || warned)
		return;
	hash_seq_init(&all, remembered);
	while (const void *found = hash_seq_search(&all))
		if (const Remembered *entry = current_of((const Remembered *) found);
			entry != nullptr && entry->own_queue != nullptr &&
			(queue == nullptr || strcmp(entry->own_queue, queue) < 0))
			queue = entry->own_queue;
	warned = queue != nullptr;
	if (warned)
		ereport(WARNING,
				(errmsg("a job of queue \"%s\" was dropped as a duplicate of one that this session is running", queue),
				 errdetail("This session will not warn again."),
				 errhint("To enqueue a job's next run under its dedup_key, pass deliver_at => now().")));
}

} // namespace queen
