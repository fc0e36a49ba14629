/*
 * take.cpp: taking messages from a work queue. See take.h; README.md says what is taken in which order.
 *
 * Raises. Locks: the rows that are taken, without waiting, to the end of the transaction. Runs in backends.
 */
#include "workqueue/take.h"

#include "log/names/event_counts.h"
#include "log/pop/failed_deliveries.h"
#include "server/result_rows.h"
#include "state/spread.h"
#include "workqueue/bury.h"
#include "workqueue/receipts.h"

namespace queen
{

namespace
{

/* A call buries at most this many messages, or max_messages if that is more, so that they do not pile up. */
constexpr int64 most_burials = 100;

/*
 * A scan gives up after leaving this many rows, which it may no longer bury or which must be delivered alone. Only
 * lowering max_delivery_attempts produces longer runs. The other indexes are still scanned.
 */
constexpr int most_left = 1000;

/* The state of a call. */
struct Take
{
	FunctionCallInfo fcinfo; /* receives the deliveries; null to only check for work */
	const QueueRow *queue;
	int64 most;
	int64 visibility;
	TimestampTz now = GetCurrentTimestamp();
	Taken taken;
	MessageTable messages;
	int16 shard; /* counts the messages that this process has in flight */
	int64 burials;
	bool alone; /* the call must do nothing after its last delivery or burial */
	PassedBy passed = passed_none;
};

static_assert(core::mark_nothing == DT_NOEND && core::mark_bottom == DT_NOBEGIN);

/* What a scan did with a row. */
enum class Outcome
{
	gone,  /* taken, buried, locked or expired: the mark may pass it */
	left,  /* for a later call */
	later, /* in its retry delay; the size of failed_deliveries bounds their number */
};

bool
is_done(const Take *take)
{
	return take->alone || take->taken.count == take->most;
}

/* Skip a message that must be delivered alone. A later call will start with it. */
Outcome
pass_by(Take *take, const MessageRow *row)
{
	const TimestampTz enqueued_at = DatumGetTimestampTz(row->values[message_col_enqueued_at]);

	if (enqueued_at < take->passed.enqueued_at)
		take->passed = {message_mark(&take->messages, row), message_key(row), enqueued_at};
	return Outcome::left;
}

/* Move a message that has no attempts left to the dead letters. */
Outcome
bury(Take *take, const MessageRow *row, int32 deliveries, int32 aborted, Snapshot snapshot)
{
	if (aborted == 0 && take->burials == Max(most_burials, take->most))
		return Outcome::left;
	/* after rollbacks, bury it alone: failing deliveries in the same call would undo the burial again and again */
	if (aborted != 0 && take->taken.count > 0)
		return pass_by(take, row);
	if (!message_delete_unless_locked(&take->messages, row, snapshot, take->queue->queue_id))
		return Outcome::gone;
	message_bury(&take->messages, take->queue, row, deliveries);
	if (aborted == 0)
	{
		take->burials++;
		return Outcome::gone;
	}
	failed_delivery_message_note(take->messages.tables, row->log_id, row->order, false, aborted, 0);
	take->taken.buried = true;
	take->alone = true;
	return Outcome::gone;
}

/* Return a row of type queen.delivery. */
void
put_delivery(const Take *take, const MessageRow *row)
{
	const auto cell = [&](MessageColumn column) { return datum_cell(row->values[column], row->nulls[column]); };

	put_row(take->fcinfo,
			{take->queue->name, cell(message_col_id), cell(message_col_receipt), cell(message_col_message),
			 cell(message_col_payload), cell(message_col_headers), priority_text(row->priority), row->attempts,
			 cell(message_col_enqueued_at), cell(message_col_expires_at), cell(message_col_visible_at)});
}

Outcome
take_row(Take *take, TupleTableSlot *slot, Snapshot snapshot)
{
	const QueueOptions *options = &take->queue->options;
	const int32 limit = options->max_delivery_attempts;
	TimestampTz not_before;
	pg_uuid_t receipt;
	MessageRow before;
	MessageRow row;
	int32 deliveries;
	int32 aborted;
	bool alone;

	message_row_read(slot, &before);
	if (before.expires_at <= take->now)
		return Outcome::gone;
	aborted =
		failed_delivery_message(take->messages.tables, before.log_id, before.order, row_is_own(slot), &not_before);
	if (aborted > 0 && not_before > take->now)
	{
		take->taken.until = Min(take->taken.until, not_before);
		return Outcome::later;
	}
	if (take->fcinfo == nullptr)
	{
		if (row_is_locked(slot))
			return Outcome::gone;
		take->taken.count++;
		return Outcome::left;
	}
	deliveries = before.attempts + aborted;
	if (deliveries >= limit)
		return bury(take, &before, deliveries, aborted, snapshot);
	/* deliver it alone after a rollback and on its last attempt, so that it cannot fail other messages */
	alone = deliveries > 0 && (aborted > 0 || deliveries + 1 >= limit);
	if (alone && take->taken.count > 0)
		return pass_by(take, &before);

	row = before;
	receipt_mint(&receipt);
	row.attempts = deliveries + 1;
	row.visible_at = take->now + take->visibility;
	row.values[message_col_receipt] = UUIDPGetDatum(&receipt);
	row.values[message_col_delivered_at] = TimestampTzGetDatum(take->now);
	/* a message that was in flight before stays where it is counted */
	if (!before.in_flight)
		row.values[message_col_shard] = Int16GetDatum(take->shard);
	row.nulls[message_col_receipt] = row.nulls[message_col_delivered_at] = false;
	if (!message_update_unless_locked(&take->messages, &before, &row, take->queue->queue_id))
		return Outcome::gone;
	/* the last attempt has no retry delay, since only a burial follows */
	failed_delivery_message_note(take->messages.tables, row.log_id, row.order, true, aborted,
								 row.attempts < limit ? retry_delay_of(options, row.attempts) : 0);
	event_note_work(take->messages.tables, take->queue->queue_id, row.priority, Event::delivered, 1);
	event_note_work(take->messages.tables, take->queue->queue_id, row.priority, Event::redelivered,
					deliveries > 0 ? 1 : 0);
	put_delivery(take, &row);
	take->taken.count++;
	take->alone = alone;
	return Outcome::gone;
}

/* Take messages with keys from marked->from to last, with a new snapshot. */
void
scan(Take *take, MarkedScan *marked, int64 last)
{
	Snapshot snapshot = register_latest_snapshot();
	const bool in_flight = marked->key.index == MarkedIndex::in_flight;
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen take", ALLOCSET_DEFAULT_SIZES);
	int64 left = core::mark_nothing;
	int count_left = 0;
	IndexScan rows;

	message_scan_open(&rows, &take->messages, marked->key.index, snapshot);
	message_scan_start(&rows, marked->key.index, marked->key.log_id, marked->key.priority, marked->from);
	while (!is_done(take) && index_scan_next(&rows))
	{
		const int64 key = slot_int8(rows.slot, in_flight ? message_col_visible_at : message_col_order);
		MemoryContext caller;
		Outcome outcome;

		marked_scan_reached(marked);
		if (key > last)
			break;
		if (count_left == most_left)
		{
			left = Min(left, key);
			/* make a waiting call return, so that its burials can be committed */
			take->taken.buried = true;
			break;
		}
		if (in_flight && key > take->now)
		{
			left = Min(left, key);
			take->taken.until = Min(take->taken.until, key);
			break;
		}
		caller = MemoryContextSwitchTo(per_row);
		outcome = take_row(take, rows.slot, snapshot);
		if (outcome != Outcome::gone)
			left = Min(left, key);
		count_left += outcome == Outcome::left;
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_row);
		/* later rows were not visited, and may have the same visible_at */
		if (is_done(take))
			left = Min(left, in_flight ? key : key + 1);
	}
	index_scan_close(&rows);
	marked_scan_end(marked, left);
	MemoryContextDelete(per_row);
	UnregisterSnapshot(snapshot);
}

/* Would a scan from this key find nothing to take? */
bool
is_idle(const Take *take, MarkedIndex index, int64 from)
{
	return from == core::mark_nothing || (index == MarkedIndex::in_flight && from > take->now);
}

/* Take messages of one priority and state. */
void
take_from_index(Take *take, int16 priority, MarkedIndex index)
{
	const MarkKey key = {take->messages.tables, take->queue->log_id, priority, index};
	MarkedScan marked;

	if (is_done(take))
		return;
	/* take the ticket only now, so that a turn to scan from the bottom is not wasted */
	marked_scan_begin(&marked, &key);
	if (!is_idle(take, index, marked.from))
		scan(take, &marked, core::mark_nothing);
	else if (index == MarkedIndex::in_flight)
		take->taken.until = Min(take->taken.until, marked.from);
}

/* Do the marks show that there is no work? Then the table need not be opened. */
bool
is_empty(Take *take, Oid tables)
{
	TimestampTz until = DT_NOEND;

	for (int16 priority = priority_high; priority >= priority_low; priority--)
		for (MarkedIndex index : {MarkedIndex::in_flight, MarkedIndex::ready})
		{
			const MarkKey key = {tables, take->queue->log_id, priority, index};
			const int64 from = marked_scan_peek(&key);

			if (!is_idle(take, index, from))
				return false;
			if (index == MarkedIndex::in_flight)
				until = Min(until, from);
		}
	take->taken.until = until;
	return true;
}

/* Try a skipped message first, whatever its priority. It may be gone, or have another key by now. */
void
take_passed_by(Take *take, const PassedBy *passed)
{
	MarkedScan one = {};

	one.key = passed->key;
	one.from = passed->at;
	scan(take, &one, passed->at);
}

void
take_in_order(Take *take)
{
	for (int16 priority = priority_high; priority >= priority_low; priority--)
	{
		take_from_index(take, priority, MarkedIndex::in_flight);
		take_from_index(take, priority, MarkedIndex::ready);
	}
}

} // namespace

Taken
take_messages(FunctionCallInfo fcinfo, const QueueRow *queue, int64 most, int64 visibility)
{
	Take take = {fcinfo, queue, most, visibility};
	PassedBy due;

	take.shard = spread_draw(own_tables(), queue->log_id);
	/* a failing delivery would undo an uncommitted burial */
	take.taken.buried = failed_delivery_message_buried();
	if (take.taken.buried || is_empty(&take, own_tables()))
		return take.taken;
	message_table_open(&take.messages, RowExclusiveLock);
	if (passed_by_due(take.messages.tables, queue->log_id, &due))
		take_passed_by(&take, &due);
	take_in_order(&take);
	if (take.passed.enqueued_at != DT_NOEND)
		passed_by_note(&take.passed);
	message_table_close(&take.messages);
	return take.taken;
}

bool
take_has_work(const QueueRow *queue, TimestampTz *until)
{
	Take take = {nullptr, queue, 1, 0};

	if (!is_empty(&take, own_tables()))
	{
		message_table_open(&take.messages, RowExclusiveLock);
		take_in_order(&take);
		message_table_close(&take.messages);
	}
	*until = take.taken.until;
	return take.taken.count > 0 || take.taken.buried;
}

} // namespace queen
