/*
 * survivor.cpp: jobs that stand for dropped duplicates. See survivor.h.
 *
 * Raises. Locks: none beyond the caller's. Runs in backends.
 */
#include "workqueue/put/survivor.h"

#include <utility>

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
	TimestampTz own_delivery; /* its delivered_at if this session has taken the running job, or else 0 */
	Remembered *previous;	  /* what such a rollback leaves */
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
remember(const core::Uuid &running, const WorkMessage &successor, TimestampTz own_delivery = 0)
{
	Remembered next = {running, GetCurrentTransactionId(), successor, own_delivery, nullptr};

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

WorkMessage
copy_into(MemoryContext context, WorkMessage message)
{
	const MemoryContext caller = MemoryContextSwitchTo(context);

	message.content = datumCopy(message.content, false, -1);
	if (message.headers != nullptr)
		message.headers = (Jsonb *) DatumGetPointer(datumCopy(PointerGetDatum(message.headers), false, -1));
	MemoryContextSwitchTo(caller);
	return message;
}

struct Carried
{
	core::Uuid running;
	TimestampTz delivered_at;
	WorkMessage successor;
	Carried *next;
};

/* In TopMemoryContext, the newest first. */
constinit struct
{
	Carried *first;
	int count;
	int uncommitted; /* the first so many */
	int sweep_above;
} carried = {};

void
carried_remove(Carried **link)
{
	Carried *entry = std::exchange(*link, (*link)->next);

	pfree(DatumGetPointer(entry->successor.content));
	if (entry->successor.headers != nullptr)
		pfree(entry->successor.headers);
	pfree(entry);
	carried.count--;
}

/* Using a successor does not remove it, since that transaction may roll back. And another session may end its job. */
void
carried_sweep()
{
	MessageTable messages;

	message_table_open(&messages, AccessShareLock);
	for (Carried **link = &carried.first; *link != nullptr;)
		if (index_count_rows(messages.table, messages.by_id, {&(*link)->running}) == 0)
			carried_remove(link);
		else
			link = &(*link)->next;
	message_table_close(&messages);
	carried.sweep_above = 2 * carried.count;
}

} // namespace

void
successor_remember(const MessageRow *running, const WorkMessage *successor)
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
	remember(id, first == nullptr ? copy_into(TopTransactionContext, next) : next,
			 is_own ? DatumGetTimestampTz(running->values[message_col_delivered_at]) : 0);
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

const WorkMessage *
successor_carried(const core::Uuid &running, TimestampTz delivered_at)
{
	for (const Carried *entry = carried.first; entry != nullptr; entry = entry->next)
		if (entry->running == running && entry->delivered_at == delivered_at)
			return &entry->successor;
	return nullptr;
}

void
successors_carry()
{
	HASH_SEQ_STATUS all;

	if (remembered == nullptr)
		return;
	if (carried.count > carried.sweep_above)
		carried_sweep();
	hash_seq_init(&all, remembered);
	while (const void *found = hash_seq_search(&all))
		if (const Remembered *entry = current_of((const Remembered *) found);
			entry != nullptr && entry->own_delivery != 0)
		{
			auto *kept = (Carried *) MemoryContextAlloc(TopMemoryContext, sizeof(Carried));

			*kept = {entry->running, entry->own_delivery, copy_into(TopMemoryContext, entry->successor), carried.first};
			carried = {kept, carried.count + 1, carried.uncommitted + 1, carried.sweep_above};
		}
}

void
successors_end_transaction(bool committed)
{
	for (int left = std::exchange(carried.uncommitted, 0); !committed && left > 0; left--)
		carried_remove(&carried.first);
}

} // namespace queen
