/*
 * take.cpp: taking messages from a work queue. See take.h; README.md says what is taken in which order.
 *
 * Raises. Locks: the rows that are taken, without waiting, to the end of the transaction. Runs in backends.
 */
#include "workqueue/take.h"

#include "message/failed_deliveries.h"
#include "queue/event_counts.h"
#include "server/result_rows.h"
#include "workqueue/ending.h"
#include "workqueue/counts/shard_choice.h"
#include "workqueue/key_rotation.h"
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

/* Each call visits this many retries whose keys are at a limit. It moves further ones out of the way, up to most_left. */
constexpr int most_refused = 100;

/* The state of a call. */
struct Take
{
	FunctionCallInfo fcinfo; /* receives the deliveries; null to only check for work */
	const QueueRow *queue;
	int64 most;
	int64 visibility;
	TimestampTz now = GetCurrentTimestamp();
	TakeResult taken;
	MessageTable messages;
	int16 shard; /* counts the messages that this process has in flight */
	int64 burials;
	bool alone; /* the call must do nothing after its last delivery or burial */
	PassedBy passed = passed_none;
	Admission admission;
	bool at_limit; /* of the whole queue */
	MemoryContext per_row;
};

static_assert(core::mark_nothing == DT_NOEND && core::mark_bottom == DT_NOBEGIN);

/* What a scan did with a row. */
enum class RowOutcome
{
	gone,	 /* taken, buried, locked or expired: the mark may pass it */
	left,	 /* for a later call */
	later,	 /* in the delay after a rollback, or held by a producer; there are few of either */
	refused, /* by a limit */
};

bool
is_done(const Take *take)
{
	return take->alone || take->at_limit || take->taken.count == take->most;
}

/* Skip a message that must be delivered alone. A later call will start with it. */
RowOutcome
pass_by(Take *take, const MessageRow *row)
{
	const TimestampTz enqueued_at = DatumGetTimestampTz(row->values[message_col_enqueued_at]);

	if (enqueued_at < take->passed.enqueued_at)
		take->passed = {message_mark(&take->messages, row), message_key(row), enqueued_at};
	return RowOutcome::left;
}

/* End a message that was replaced or has no attempts left. */
RowOutcome
bury(Take *take, const MessageRow *row, JobEnd end, int32 deliveries, int32 aborted, Snapshot snapshot)
{
	Assert(take->fcinfo != nullptr);
	Assert(take->burials <= Max(most_burials, take->most));
	if (aborted == 0 && take->burials == Max(most_burials, take->most))
		return RowOutcome::left;
	/* after rollbacks, bury it alone: failing deliveries in the same call would undo the burial again and again */
	if (aborted != 0 && take->taken.count > 0)
		return pass_by(take, row);
	if (!message_delete_unless_locked(&take->messages, row, snapshot, take->queue->queue_id))
		return RowOutcome::gone;
	job_end(&take->messages, take->queue, row, end, deliveries);
	if (aborted == 0)
	{
		take->burials++;
		return RowOutcome::gone;
	}
	failed_delivery_message_note(take->messages.install_id, row->log_id, row->order, false, aborted, 0);
	take->taken.must_commit = true;
	take->alone = true;
	return RowOutcome::gone;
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

bool
is_refused(Take *take, Refusal why)
{
	take->at_limit = why >= Refusal::in_flight;
	return why != Refusal::none;
}

RowOutcome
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
	int64 one = 1;
	bool alone;
	bool written;

	Assert(!is_done(take));
	if (row_is_taken(slot))
		return RowOutcome::gone;
	message_row_read(slot, &before);

	const JobClaim claim = job_note_claim(slot);

	if (claim == JobClaim::held)
		return RowOutcome::later;
	aborted =
		failed_delivery_message(take->messages.install_id, before.log_id, before.order, row_is_own(slot), &not_before);
	deliveries = before.attempts + aborted;

	const JobEnd end = job_due_end(take->queue, &before, claim, deliveries, take->now);

	/* the cleaner ends it, because there may be millions */
	if (end == JobEnd::expired)
		return RowOutcome::gone;
	if (aborted > 0 && not_before > take->now)
	{
		take->taken.until = Min(take->taken.until, not_before);
		return RowOutcome::later;
	}
	if (take->fcinfo == nullptr)
	{
		if (is_refused(take, admission_check(&take->admission, before.key_hash)))
			return RowOutcome::refused;
		take->taken.count++;
		return RowOutcome::left;
	}
	if (end != JobEnd::none)
		return bury(take, &before, end, deliveries, end == JobEnd::replaced ? 0 : aborted, snapshot);
	/* deliver it alone after a rollback and on its last attempt, so that it cannot fail other messages */
	alone = deliveries > 0 && (aborted > 0 || deliveries + 1 >= limit);
	if (alone && take->taken.count > 0)
		return pass_by(take, &before);
	if (is_refused(take, admission_begin(&take->admission, before.order, before.key_hash, &one)))
		return RowOutcome::refused;

	row = before;
	receipt_mint(&receipt);
	row.in_flight = true;
	row.attempts = deliveries + 1;
	row.visible_at = take->now + take->visibility;
	row.values[message_col_receipt] = UUIDPGetDatum(&receipt);
	row.values[message_col_delivered_at] = TimestampTzGetDatum(take->now);
	/* a message that was in flight before stays where it is counted */
	if (!before.in_flight)
		row.values[message_col_shard] = Int16GetDatum(take->shard);
	row.nulls[message_col_receipt] = row.nulls[message_col_delivered_at] = false;
	written = message_update_unless_locked(&take->messages, &before, &row, take->queue->queue_id);
	admission_end(&take->admission, written, written ? row.visible_at : 0);
	if (!written)
		return RowOutcome::gone;
	/* the last attempt has no retry delay, since only a burial follows */
	failed_delivery_message_note(take->messages.install_id, row.log_id, row.order, true, aborted,
								 row.attempts < limit ? retry_delay_of(options, row.attempts) : 0);
	event_note_work(take->messages.install_id, take->queue->queue_id, row.priority, Event::delivered, 1);
	event_note_work(take->messages.install_id, take->queue->queue_id, row.priority, Event::redelivered,
					deliveries > 0 ? 1 : 0);
	put_delivery(take, &row);
	take->taken.count++;
	take->alone = alone;
	Assert(!alone || take->taken.count == 1);
	return RowOutcome::gone;
}

/* Make a retry READY again, so that it waits for its key's turn. A waiting call returns, to commit that. */
RowOutcome
line_up(Take *take, TupleTableSlot *slot)
{
	MessageRow before;

	take->taken.must_commit = true;
	if (take->fcinfo == nullptr)
		return RowOutcome::left;
	message_row_read(slot, &before);

	MessageRow row = before;

	row.in_flight = false;
	(void) message_update_unless_locked(&take->messages, &before, &row, take->queue->queue_id);
	return RowOutcome::gone;
}

void
scan_start(IndexScan *rows, const MarkedScan *marked)
{
	const MarkKey *of = &marked->key;

	index_scan_set_keys(rows, {of->log_id, of->priority});
	if (of->index == MarkedIndex::keyed)
		index_scan_add_key(rows, of->key_hash);
	index_scan_add_key(rows, {key_from, marked->from});
	if (of->index == MarkedIndex::ready)
		index_scan_add_key(rows, {key_below, keyed_orders});
	index_scan_start(rows);
}

/* Take messages with keys from marked->from to last, with a new snapshot. Returns the first key that is left. */
int64
scan(Take *take, MarkedScan *marked, int64 last, bool only_one = false)
{
	Snapshot snapshot = register_latest_snapshot();
	const bool in_flight = marked->key.index == MarkedIndex::in_flight;
	const bool keyed = marked->key.index == MarkedIndex::keyed;
	const int64 most = only_one ? take->taken.count + 1 : take->most;
	int64 left = core::mark_nothing;
	int count_left = 0;
	int refused = 0;
	IndexScan rows;

	message_scan_open(&rows, &take->messages, marked->key.index, snapshot);
	scan_start(&rows, marked);
	while (index_scan_next(&rows))
	{
		const int64 key = slot_int8(rows.slot, in_flight ? message_col_visible_at : message_col_order);
		MemoryContext caller;
		RowOutcome outcome;

		marked_scan_reached(marked);
		if (key > last)
			break;
		if (count_left == most_left || refused == most_refused + most_left)
		{
			left = Min(left, key);
			/* make a waiting call return, so that its burials can be committed */
			take->taken.must_commit = true;
			break;
		}
		if (in_flight && key > take->now)
		{
			left = Min(left, key);
			take->taken.until = Min(take->taken.until, key);
			break;
		}
		caller = MemoryContextSwitchTo(take->per_row);
		outcome = take_row(take, rows.slot, snapshot);
		if (outcome == RowOutcome::refused && !take->at_limit && ++refused > most_refused)
			outcome = line_up(take, rows.slot);
		if (outcome != RowOutcome::gone)
			left = Min(left, key);
		count_left += outcome == RowOutcome::left;
		MemoryContextSwitchTo(caller);
		MemoryContextReset(take->per_row);
		if (is_done(take) || take->taken.count == most || (keyed && outcome == RowOutcome::refused))
		{
			/* later rows may have the same visible_at; a key without more messages needs no further turn */
			if (!keyed || index_scan_next(&rows))
				left = Min(left, in_flight ? key : key + 1);
			break;
		}
	}
	index_scan_close(&rows);
	marked_scan_end(marked, left);
	UnregisterSnapshot(snapshot);
	return left;
}

/* Would a scan from this key find nothing to take? */
bool
is_idle(const Take *take, MarkedIndex index, int64 from)
{
	return from == core::mark_nothing || (index == MarkedIndex::in_flight && from > take->now);
}

/* Take messages of one priority and state. */
void
take_from_index(Take *take, int16 priority, MarkedIndex index, bool only_one = false)
{
	const MarkKey key = {take->messages.install_id, take->queue->log_id, priority, index};
	MarkedScan marked;

	if (is_done(take))
		return;
	/* take the ticket only now, so that a turn to scan from the bottom is not wasted */
	marked_scan_begin(&marked, &key);
	if (!is_idle(take, index, marked.from))
		(void) scan(take, &marked, core::mark_nothing, only_one);
	else if (index == MarkedIndex::in_flight)
		take->taken.until = Min(take->taken.until, marked.from);
}

/* Take new messages of one priority, one for each key in turn. Those without a key count as one more key. */
void
take_in_turns(Take *take, int16 priority)
{
	bool keyless = true; /* there may be some */
	KeyRotation rotation;

	if (is_done(take))
		return;
	if (!key_rotation_open(&rotation, &take->messages, &take->admission, priority, take->fcinfo != nullptr))
		return take_from_index(take, priority, MarkedIndex::ready);
	while (!is_done(take) && key_rotation_next(&rotation))
	{
		const int64 before = take->taken.count;
		MarkedScan of_key = {rotation.any.key, false, {}, rotation.turn.from};
		int64 left = core::mark_nothing;

		of_key.key.key_hash = rotation.turn.key;
		if (rotation.turn.key != ledger::no_key)
			left = scan(take, &of_key, core::mark_nothing, keyless || !rotation.turn.only);
		else if (keyless)
		{
			take_from_index(take, priority, MarkedIndex::ready, !rotation.turn.only);
			keyless = take->taken.count > before;
		}
		key_rotation_end(&rotation, take->taken.count > before, left);
		if (!rotation.lapping && !is_done(take))
			(void) is_refused(take, admission_check(&take->admission));
	}
	key_rotation_close(&rotation, take->at_limit && rotation.lapping);
}

/* Do the marks show that there is no work? Then the table need not be opened. */
bool
is_empty(Take *take, Oid install_id)
{
	TimestampTz until = DT_NOEND;

	for (int16 priority = priority_high; priority >= priority_low; priority--)
		for (MarkedIndex index : {MarkedIndex::in_flight, MarkedIndex::ready, MarkedIndex::keyed})
		{
			const MarkKey key = {install_id, take->queue->log_id, priority, index};
			const int64 from = marked_scan_peek(&key);

			if (!is_idle(take, index, from) && (index != MarkedIndex::keyed || !tables_are_of_1_0()))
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
	(void) scan(take, &one, passed->at);
}

void
take_in_order(Take *take)
{
	PassedBy due;

	if (is_empty(take, own_install_id()))
		return;
	message_table_open(&take->messages, RowExclusiveLock);
	work_admission_open(&take->admission, take->queue);
	take->now = GetCurrentTimestamp();
	take->per_row = AllocSetContextCreate(CurrentMemoryContext, "queen take", ALLOCSET_DEFAULT_SIZES);
	if (!is_refused(take, admission_check(&take->admission)) && take->fcinfo != nullptr &&
		passed_by_due(take->messages.install_id, take->queue->log_id, &due))
		take_passed_by(take, &due);
	for (int16 priority = priority_high; priority >= priority_low; priority--)
	{
		take_from_index(take, priority, MarkedIndex::in_flight);
		take_in_turns(take, priority);
	}
	Assert(take->taken.count <= take->most);
	if (take->passed.enqueued_at != DT_NOEND)
		passed_by_note(&take->passed);
	if (take->taken.count == 0)
	{
		const TimestampTz retry_at = admission_retry_at(&take->admission);

		take->taken.until = Min(take->taken.until, retry_at);
	}
	MemoryContextDelete(take->per_row);
	admission_close(&take->admission);
	message_table_close(&take->messages);
}

} // namespace

TakeResult
take_messages(FunctionCallInfo fcinfo, const QueueRow *queue, int64 most, int64 visibility)
{
	Take take = {fcinfo, queue, most, visibility};

	Assert(most > 0);
	Assert(!IsolationUsesXactSnapshot());
	take.shard = shard_choice_draw(own_install_id(), queue->log_id);
	/* a failing delivery would undo an uncommitted burial */
	take.taken.must_commit = failed_delivery_message_buried(own_install_id(), queue->log_id);
	if (!take.taken.must_commit)
		take_in_order(&take);
	return take.taken;
}

bool
take_has_work(const QueueRow *queue, TimestampTz *until)
{
	Take take = {nullptr, queue, 1, 0};

	take_in_order(&take);
	*until = take.taken.until;
	return take.taken.count > 0 || take.taken.must_commit;
}

} // namespace queen
