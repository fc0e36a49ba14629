/*
 * take.cpp: taking messages from a work queue. See take.h; README.md says what is taken in which order.
 *
 * Raises. Locks: the rows that are taken, without waiting, to the end of the transaction. Runs in backends.
 */
#include "workqueue/take/take.h"

#include <algorithm>

#include "message/failed_deliveries.h"
#include "queue/consumers.h"
#include "queue/node.h"
#include "server/clock.h"
#include "workqueue/counts/shard_choice.h"
#include "workqueue/rows/receipts.h"
#include "workqueue/take/scan_front.h"
#include "workqueue/take/take_row.h"

namespace queen
{

namespace
{

/*
 * A scan gives up after leaving this many rows, which it may no longer bury or which must be delivered alone. Only
 * lowering max_delivery_attempts produces longer runs. The other indexes are still scanned.
 */
constexpr int most_left = 1000;

/*
 * A call considers so many retries of a priority for turns, beyond those that it may deliver. It moves further ones to
 * the index of keys, up to most_left. That locks them, so it is only done when others need the room.
 */
constexpr int most_retries = 100;

/*
 * Keys that the ledger has no room for must be looked up to see whether they are at a limit. A call that has nothing to
 * return looks up so many in vain, in steps between which it looks for other work. The next call continues.
 */
constexpr int64 most_lookups = 100000;
constexpr int64 lookups_of_step = 1000;

/* A call that has something to return does so for this many keys for each message that it lacks. */
constexpr int64 lookups_of_message = 10;

/* In bulk, a turn delivers a tenth of the call, but at most so many messages. Longer turns would save little. */
constexpr int64 longest_turn = 10;

/* A smaller call has too few turns to pay for a walk over the keys. */
constexpr int64 least_walk = 8;

/* Horizons are multiples of this; see horizon_of. */
constexpr int64 horizon_step = USECS_PER_SEC / 10;

static_assert(core::mark_nothing == DT_NOEND && core::mark_bottom == DT_NOBEGIN);

int64
key_in(TupleTableSlot *slot)
{
	return tables_are_of_1_0() || slot_attisnull(slot, message_col_key_hash + 1)
			   ? ledger::no_key
			   : slot_int8(slot, message_col_key_hash);
}

bool
has_enough_retries(const Take *take)
{
	return take->rotation->retries.count >= most_retries + take->most;
}

/* Let a retry wait for its turn, among the call's retries or else in the index of keys. */
RowOutcome
queue_retry(Take *take, TupleTableSlot *slot)
{
	const int64 key = key_in(slot);

	if (!has_enough_retries(take))
		take->rotation->retries.append({key, slot->tts_tid});
	else if (key != ledger::no_key)
		return line_up(take, slot);
	return RowOutcome::queued;
}

/*
 * How far a scan looks for the next message that will become visible; DT_NOEND: all the way. Under an old snapshot,
 * that way leads past the lease of every job that was finished early, which is too dear for each retry. So it is left
 * to the scan that starts at a horizon, and none does while retries keep coming.
 */
TimestampTz
horizon_of(const Take *take, const MarkedScan *marked)
{
	if (marked->key.index != MarkedIndex::in_flight || marked->from == core::mark_bottom ||
		marked->from % horizon_step == 0)
		return DT_NOEND;
	return (Max(take->now, marked->from) / horizon_step + 2) * horizon_step;
}

void
scan_start(IndexScan *rows, const MarkedScan *marked, int64 from, TimestampTz horizon)
{
	const MarkKey *of = &marked->key;

	index_scan_set_keys(rows, {of->log_id, of->priority});
	if (of->index == MarkedIndex::keyed)
		index_scan_add_key(rows, of->key_hash);
	index_scan_add_key(rows, {key_from, from});
	if (of->index == MarkedIndex::ready)
		index_scan_add_key(rows, {key_below, keyed_orders});
	else if (horizon != DT_NOEND)
		index_scan_add_key(rows, {key_below, horizon});
	index_scan_start(rows);
}

/* Take messages with keys from marked->from to last, until the call has most. Returns the first key that is left. */
int64
scan(Take *take, MarkedScan *marked, int64 last, int64 most = most_deliveries, Snapshot taken = nullptr,
	 const KeyRotation *of_turn = nullptr)
{
	Snapshot snapshot = taken != nullptr ? RegisterSnapshot(taken) : register_latest_snapshot();
	const bool in_flight = marked->key.index == MarkedIndex::in_flight;
	const bool keyed = marked->key.index == MarkedIndex::keyed;
	const TimestampTz horizon = horizon_of(take, marked);
	int64 left = horizon;
	int count_left = 0;
	int excess = 0; /* retries that were lined up */
	int passed = 0; /* those without a key, which cannot be */
	IndexScan rows;
	ScanFront front = {marked, &rows, take->queue->queue_id, take->fcinfo != nullptr && !take->admission.limited,
					   of_turn};

	message_scan_open(&rows, &take->messages, marked->key.index, snapshot);
	scan_start(&rows, marked, marked->from, horizon);
	while (index_scan_next(&rows))
	{
		const int64 key = slot_int8(rows.slot, in_flight ? message_col_visible_at : message_col_order);
		MemoryContext caller;
		RowOutcome outcome;

		marked_scan_reached(marked);
		if (key > last)
			break;
		if (count_left == most_left || excess == most_left)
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
		if (const int64 next = scan_front_visit(&front, key, left, Min(most, take->most) - take->taken.count);
			next > key)
		{
			scan_start(&rows, marked, next, horizon);
			continue;
		}
		caller = MemoryContextSwitchTo(take->per_row);
		outcome = take_row(take, rows.slot, snapshot);
		if (outcome == RowOutcome::queued)
		{
			const bool enough = has_enough_retries(take);

			outcome = queue_retry(take, rows.slot);
			excess += enough && outcome != RowOutcome::queued;
			passed += enough && outcome == RowOutcome::queued;
		}
		if (outcome != RowOutcome::gone)
			left = Min(left, key);
		count_left += outcome == RowOutcome::left;
		MemoryContextSwitchTo(caller);
		MemoryContextReset(take->per_row);
		if (is_done(take) || take->taken.count == most || passed == most_retries ||
			(keyed && outcome == RowOutcome::refused))
		{
			/* later rows may have the same visible_at; a key without more messages needs no further turn */
			if (!keyed || index_scan_next(&rows))
				left = Min(left, in_flight ? key : key + 1);
			break;
		}
	}
	index_scan_close(&rows);
	marked_scan_end(marked, left);
	scan_front_end(&front, left);
	UnregisterSnapshot(snapshot);
	return left;
}

/* Would a scan from this key find nothing to take? */
bool
is_idle(TimestampTz now, MarkedIndex index, int64 from)
{
	return from == core::mark_nothing || (index == MarkedIndex::in_flight && from > now);
}

/* Take new messages of one priority that have no key. */
void
take_keyless(Take *take, int16 priority, int64 most = most_deliveries)
{
	const MarkKey key = {take->messages.install_id, take->queue->log_id, priority, MarkedIndex::ready};
	MarkedScan marked;

	if (is_done(take))
		return;
	/* take the ticket only now, so that a turn to scan from the bottom is not wasted */
	marked_scan_begin(&marked, &key);
	if (!is_idle(take->now, key.index, marked.from))
		(void) scan(take, &marked, core::mark_nothing, most);
}

/* Take retries of the key whose turn it is, which were found with this snapshot. refused: the key is at its limit. */
void
take_retries(Take *take, KeyRotation *rotation, Snapshot snapshot, int64 most, bool refused)
{
	const int64 key = rotation->turn.key;
	Retry *retry = key_rotation_retries(rotation, key);
	TupleTableSlot *slot = nullptr;

	if (refused && (take->fcinfo == nullptr ||
					(rotation->retries.count < most_retries && !admission_waits_long(&take->admission))))
		return;
	for (; retry != rotation->retries.end() && retry->key == key && !is_done(take); retry++)
	{
		RowOutcome outcome = RowOutcome::gone;

		if (!ItemPointerIsValid(&retry->tid))
			continue;
		if (slot == nullptr)
			slot = table_slot_create(take->messages.table, nullptr);

		MemoryContext caller = MemoryContextSwitchTo(take->per_row);

		if (table_tuple_fetch_row_version(take->messages.table, &retry->tid, snapshot, slot))
			outcome = refused ? line_up(take, slot) : take_row(take, slot, snapshot);
		MemoryContextSwitchTo(caller);
		MemoryContextReset(take->per_row);
		if (outcome == RowOutcome::refused)
			break;
		ItemPointerSetInvalid(&retry->tid);
		if (take->taken.count == most)
			break;
	}
	if (slot != nullptr)
		ExecDropSingleTupleTableSlot(slot);
}

/* Take messages of the walk's key, until the call has most or one needs a scan. Returns the first order that is left. */
int64
take_on_walk(Take *take, KeyWalk *walk, int64 key, int64 most)
{
	while (!is_done(take) && take->taken.count < most && key_walk_fetch(walk, key))
	{
		MemoryContext caller = MemoryContextSwitchTo(take->per_row);
		const RowOutcome outcome = take_row(take, walk->scan.slot, walk->scan.snapshot);

		MemoryContextSwitchTo(caller);
		MemoryContextReset(take->per_row);
		if (outcome != RowOutcome::gone)
			break;
		key_walk_pass(walk);
	}
	return walk->key == key ? walk->order : core::mark_nothing;
}

/* Take messages of each key in turn, its retries first. Those without a key count as one more key. */
void
take_in_turns(Take *take, KeyRotation *rotation, Snapshot of_retries)
{
	const ledger::Turn &turn = rotation->turn;
	bool keyless = true; /* there may be some */

	while (!is_done(take) && key_rotation_next(rotation))
	{
		const int64 before = take->taken.count;
		const bool others_wait = !turn.only || (keyless && turn.key != ledger::no_key);
		const int64 most = others_wait ? before + take->turn_length : take->most;
		const auto may_go_on = [&] { return !is_done(take) && take->taken.count < most; };
		const bool refused = is_refused(take, admission_check(&take->admission, turn.key));
		MarkedScan of_key = {rotation->any.key, false, {}, turn.from};
		int64 left = turn.from;

		of_key.key.key_hash = turn.key;
		/* the key has no mark that would skip what this call has taken */
		if (rotation->looked_up && before > 0)
			CommandCounterIncrement();
		take_retries(take, rotation, of_retries, most, refused);
		if (may_go_on() && key_rotation_walk(rotation))
			left = of_key.from = take_on_walk(take, &rotation->walk, turn.key, most);
		if (turn.key != ledger::no_key && left != core::mark_nothing && !refused && may_go_on())
			left = scan(take, &of_key, core::mark_nothing, most, nullptr, rotation);
		else if (turn.key == ledger::no_key && keyless && may_go_on())
		{
			take_keyless(take, rotation->any.key.priority, most);
			keyless = take->taken.count > before;
		}
		key_rotation_end(rotation, take->taken.count > before, left, refused && !take->at_limit);
	}
}

/* Find out when a call that has taken nothing should look again, after a scan of retries that returned left. */
void
look_ahead(Take *take, const MarkedScan *marked, int64 left)
{
	MarkedScan beyond = {marked->key, false, {}, horizon_of(take, marked)};

	if (left > take->now)
		take->taken.until = Min(take->taken.until, left);
	/* a retry that must wait keeps the mark from reaching the horizon */
	else if (beyond.from != DT_NOEND)
		(void) scan(take, &beyond, core::mark_nothing);
}

/* Take messages of one priority. For patience, see key_rotation_open. Returns how many keys were looked up in vain. */
int64
take_of_priority(Take *take, int16 priority, int64 patience = 0)
{
	const MarkKey key = {take->messages.install_id, take->queue->log_id, priority, MarkedIndex::in_flight};
	Snapshot snapshot = nullptr;
	int64 left = core::mark_nothing;
	KeyRotation rotation;
	MarkedScan marked;

	if (is_done(take))
		return 0;
	key_rotation_open(&rotation, &take->messages, &take->admission, priority, take->fcinfo != nullptr, patience);
	if (take->mode == TakeMode::bulk && take->most >= least_walk && !take->admission.limited)
		rotation.walk = {&take->messages, key.log_id, priority};
	marked_scan_begin(&marked, &key);
	if (is_idle(take->now, key.index, marked.from))
		take->taken.until = Min(take->taken.until, marked.from);
	else
	{
		snapshot = register_latest_snapshot();
		rotation.retries.reserve(most_retries);
		take->rotation = &rotation;
		left = scan(take, &marked, core::mark_nothing, take->most, snapshot);
		take->rotation = nullptr;
		rotation.retries.sort_by(&Retry::key);
		/* those that were lined up have turns in this call */
		if (take->taken.must_commit)
			CommandCounterIncrement();
	}
	if (rotation.has_keys || rotation.retries.count > 0)
		take_in_turns(take, &rotation, snapshot);
	else
		take_keyless(take, priority);
	if (snapshot != nullptr && take->taken.count == 0 && !is_done(take))
		look_ahead(take, &marked, left);
	take->unsearched[priority - priority_low] = rotation.skipped;
	key_rotation_close(&rotation, take->at_limit && rotation.lapping);
	UnregisterSnapshot(snapshot);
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
		while (!is_done(take) && first_unsearched(take, &priority))
		{
			const int64 lacking = take->most - take->taken.count;
			const int64 patience = Max(lacking * lookups_of_message, take->taken.count == 0 ? lookups_of_step : 0);

			/* so that it does not meet the retries that it has taken */
			message_table_flush(&take->messages);
			lookups += Max(take_of_priority(take, priority, patience), 1);
			if (take->unsearched[priority - priority_low])
				break;
		}
		take->now = GetCurrentTimestamp();
	} while (take->taken.count == 0 && !is_done(take) && first_unsearched(take, &priority) && lookups < most_lookups);
	if (!is_done(take) && first_unsearched(take, &priority))
		take->taken.until = take->now;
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

	if (take_marks_show_none(own_install_id(), take->queue->log_id, &take->taken.until))
		return;
	message_table_open(&take->messages, RowExclusiveLock);
	work_admission_open(&take->admission, take->queue);
	if (take->mode == TakeMode::bulk && take->most > 1 && !take->admission.limited)
	{
		take->turn_length = std::clamp<int64>(take->most / 10, 1, longest_turn);
		take->moves = message_moves_begin(&take->messages, receipt_note_place);
	}
	take->now = GetCurrentTimestamp();
	take->per_row = AllocSetContextCreate(CurrentMemoryContext, "queen take", ALLOCSET_DEFAULT_SIZES);
	if (!is_refused(take, admission_check(&take->admission)) && take->fcinfo != nullptr && !has_delivered(take) &&
		passed_by_due(take->messages.install_id, take->queue->log_id, &due))
		take_passed_by(take, &due);
	take_by_priority(take);
	Assert(take->taken.count <= take->most);
	take->taken.passed = take->passed.enqueued_at != DT_NOEND;
	if (take->taken.passed)
		passed_by_note(&take->passed);
	if (take->taken.count == 0)
	{
		const TimestampTz retry_at = admission_retry_at(&take->admission);

		take->taken.until = Min(take->taken.until, retry_at);
	}
	MemoryContextDelete(take->per_row);
	/* in this order, the indexes of the two tables are not locked at the same time */
	message_table_close(&take->messages);
	admission_close(&take->admission);
}

} // namespace

TakeResult
take_messages(FunctionCallInfo fcinfo, const QueueRow *queue, int64 most, int64 visibility, TakeMode mode)
{
	Take take = {fcinfo, queue, most, visibility, mode};

	node_check_current();
	Assert(most > 0);
	Assert(!IsolationUsesXactSnapshot());
	take.shard = shard_choice_draw(own_install_id(), queue->log_id);
	/* a failing delivery would undo an uncommitted burial */
	take.taken.must_commit = failed_delivery_message_buried(own_install_id(), queue->log_id);
	if (!take.taken.must_commit)
		take_in_order(&take);
	if (take.taken.count > 0)
		consumer_note(queue->queue_id, 0, take.taken.count);
	return take.taken;
}

bool
take_marks_show_none(Oid install_id, int64 log_id, TimestampTz *until)
{
	const TimestampTz now = GetCurrentTimestamp();
	TimestampTz next = DT_NOEND;

	for (int16 priority = priority_high; priority >= priority_low; priority--)
		for (MarkedIndex index : {MarkedIndex::in_flight, MarkedIndex::ready, MarkedIndex::keyed})
		{
			const MarkKey key = {install_id, log_id, priority, index};
			const int64 from = marked_scan_peek(&key);

			if (!is_idle(now, index, from) && (index != MarkedIndex::keyed || !tables_are_of_1_0()))
				return false;
			if (index == MarkedIndex::in_flight)
				next = Min(next, from);
		}
	*until = next;
	return true;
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
