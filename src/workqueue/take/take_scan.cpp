/*
 * take_scan.cpp: one scan of an index. See take_scan.h.
 *
 * Raises. Locks: the rows that are taken, without waiting, to the end of the transaction. Runs in backends.
 */
#include "workqueue/take/take_scan.h"

#include "server/memory/row_context.h"
#include "server/transactions/test_mode.h"
#include "workqueue/take/fairness.h"
#include "workqueue/take/horizon.h"
#include "workqueue/take/scan_front.h"
#include "workqueue/take/take_row.h"

namespace queen
{

namespace
{

/*
 * A scan gives up after leaving this many rows, which it may no longer bury or which must be delivered alone. Only
 * lowering max_delivery_attempts produces longer runs. The other indexes are still scanned. A scan also gives up
 * after lining up this many retries.
 */
constexpr int max_left = 1000;

/* What a scan has not taken. */
struct Leftovers
{
	int64 first;  /* the least key, which the mark must not pass */
	int rows;	  /* for a later call */
	int lined_up; /* retries for which the call had no room */
	int keyless;  /* such retries without a key, which cannot be lined up */
};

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

/* Must the scan end before the row with this key? */
bool
stops_before(Take *take, const Leftovers *left, bool in_flight, int64 key)
{
	if (left->rows == max_left || left->lined_up == max_left || (in_flight && take->set_aside >= max_left))
	{
		/* make a waiting call return, so that its burials can be committed */
		take->taken.must_commit = true;
		return true;
	}
	if (in_flight && key > take->now)
	{
		look_again_at(take, key);
		return true;
	}
	return false;
}

RowOutcome
take_or_leave(Take *take, TupleTableSlot *slot, Snapshot snapshot, Leftovers *left)
{
	RowOutcome outcome = take_row(take, slot, snapshot);

	if (outcome == RowOutcome::queued)
	{
		const bool enough = has_enough_retries(take);

		outcome = queue_retry(take, slot);
		left->lined_up += enough && outcome != RowOutcome::queued;
		left->keyless += enough && outcome == RowOutcome::queued;
	}
	left->rows += outcome == RowOutcome::left;
	return outcome;
}

/* Retries that are taken during their scan have no key, and no keys to take turns with. */
RowOutcome
take_found(Take *take, const IndexScan *rows, int16 priority, int64 most, Leftovers *left)
{
	const auto take_it = [&] {
		RowOutcome outcome;

		with_row_context(take->per_row, [&] { outcome = take_or_leave(take, rows->slot, rows->snapshot, left); });
		return outcome;
	};

	return take_or_yield(take, most, take_it, [&](int64 up_to, TimestampTz enqueued_by) {
		take_keyless(take, priority, {.most = up_to, .enqueued_by = enqueued_by});
	});
}

/* It may be gone, or have another key by now. */
void
take_chosen(Take *take, PassedBy chosen)
{
	MarkedScan one = {chosen.key, false, {}, chosen.at};

	take->chosen = &chosen;
	(void) take_scan(take, &one, {.last = chosen.at});
	take->chosen = nullptr;
}

} // namespace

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

			if (!mark_is_idle(now, index, from))
				return false;
			if (index == MarkedIndex::in_flight)
				next = Min(next, from);
		}
	*until = next;
	return true;
}

int64
take_scan(Take *take, MarkedScan *marked, const TakeScanOptions &options)
{
	Snapshot snapshot = options.snapshot != nullptr ? RegisterSnapshot(options.snapshot) : register_latest_snapshot();
	const bool in_flight = marked->key.index == MarkedIndex::in_flight;
	const bool keyed = marked->key.index == MarkedIndex::keyed;
	const TimestampTz horizon = horizon_of(marked, take->now);
	const int64 most = Min(options.most, take->max_messages);
	Leftovers left = {horizon};
	IndexScan rows;
	ScanFront front = {marked, &rows, take->queue->queue_id, !take->look_only && !take->admission.limited,
					   options.turn};

	message_scan_open(&rows, &take->messages, marked->key.index, snapshot);
	scan_start(&rows, marked, marked->from, horizon);
	while (index_scan_next(&rows))
	{
		const int64 key = slot_int8(rows.slot, in_flight ? message_col_visible_at : message_col_order);
		RowOutcome outcome;

		marked_scan_reached(marked);
		if (key > options.last)
			break;
		/* a batch that has timed out has one visible_at */
		if (take->chosen != nullptr && slot_int8(rows.slot, message_col_order) != take->chosen->order)
			continue;
		if (stops_before(take, &left, in_flight, key) ||
			slot_int8(rows.slot, message_col_enqueued_at) > options.enqueued_by)
		{
			left.first = Min(left.first, key);
			break;
		}
		if (const int64 next = scan_front_visit(&front, key, left.first, most - take->taken.count); next > key)
		{
			scan_start(&rows, marked, next, horizon);
			continue;
		}
		outcome = take_found(take, &rows, marked->key.priority, most, &left);
		if (outcome != RowOutcome::gone)
			left.first = Min(left.first, key);
		if (is_done(take) || take->taken.count == most || left.keyless == max_retries ||
			(keyed && outcome == RowOutcome::refused))
		{
			/* later rows may have the same visible_at; a key without more messages needs no further turn */
			if (!keyed || index_scan_next(&rows))
				left.first = Min(left.first, in_flight ? key : key + 1);
			break;
		}
	}
	index_scan_close(&rows);
	marked_scan_end(marked, left.first);
	scan_front_end(&front, left.first);
	UnregisterSnapshot(snapshot);
	return left.first;
}

void
take_keyless(Take *take, int16 priority, const TakeScanOptions &options)
{
	const MarkKey key = {take->messages.install_id, take->queue->log_id, priority, MarkedIndex::ready};
	MarkedScan marked;

	if (is_done(take))
		return;
	/* take the ticket only now, so that a turn to scan from the bottom is not wasted */
	marked_scan_begin(&marked, &key);
	if (!mark_is_idle(take->now, key.index, marked.from))
		(void) take_scan(take, &marked, options);
}

void
take_passed_by(Take *take)
{
	PassedBy due;

	if (!take->look_only && !test_mode.is_on && !has_delivered(take) &&
		passed_by_due(take->messages.install_id, take->queue->log_id, &due))
		take_chosen(take, due);
}

void
take_last_resort(Take *take)
{
	if (take->passed.since == DT_NOEND || has_delivered(take) || is_done(take))
		return;
	take_chosen(take, take->passed);
	take->passed = passed_none;
	/* another consumer may have been faster, and there may be more */
	look_again_at(take, take->now);
}

} // namespace queen
