/*
 * retries.cpp: redeliveries that are due. See retries.h.
 *
 * Raises. Locks: the rows that are taken, without waiting, to the end of the transaction. Runs in backends.
 */
#include "workqueue/take/retries.h"

#include "server/memory/row_context.h"
#include "workqueue/take/fairness.h"
#include "workqueue/take/horizon.h"
#include "workqueue/take/take_row.h"
#include "workqueue/take/take_scan.h"

namespace queen
{

namespace
{

/* Take new messages of the key whose turn it is, from the order *from on, and advance that. */
void
take_new_of_turn(Take *take, const KeyRotation *rotation, int64 *from, const TakeScanOptions &options)
{
	MarkedScan of_key = {rotation->any.key, false, {}, *from};

	of_key.key.key_hash = rotation->turn.key;
	if (rotation->turn.key == ledger::no_key)
		take_keyless(take, of_key.key.priority, options);
	else if (*from != core::mark_nothing)
		*from = take_scan(take, &of_key, options);
	else if (rotation->skipped)
	{
		/* the key has its turn for its retries, and may have new messages that nobody has looked up */
		of_key.from = core::mark_bottom;
		(void) take_scan(take, &of_key, options);
	}
}

/* Call take_one(tid) for the key's retries that are due, while it returns true. Without a mark, this is the slower way. */
template <typename TakeOne>
void
each_retry_of_key(Take *take, const DueRetries *retries, int64 key, TakeOne take_one)
{
	IndexScan rows;
	bool goes_on = true;

	message_key_scan_open(&rows, take->messages.table, retries->snapshot);
	index_scan_start(&rows, {take->queue->log_id, key, {key_up_to, take->now}});
	for (int64 seen = 0; goes_on && seen < max_retries + take->max_messages && index_scan_next(&rows); seen++)
		if (DatumGetInt16(slot_datum(rows.slot, message_col_priority)) == retries->marked.key.priority)
			goes_on = take_one(rows.slot->tts_tid);
	index_scan_close(&rows);
}

} // namespace

void
retries_begin(Take *take, DueRetries *retries, KeyRotation *rotation)
{
	const MarkKey key = {take->messages.install_id, take->queue->log_id, rotation->any.key.priority,
						 MarkedIndex::in_flight};

	retries->snapshot = nullptr;
	retries->are_partly_read = false;
	marked_scan_begin(&retries->marked, &key);
	if (mark_is_idle(take->now, key.index, retries->marked.from))
		return look_again_at(take, retries->marked.from);
	retries->snapshot = register_latest_snapshot();
	rotation->retries.reserve(max_retries);
	take->rotation = rotation;
	retries->left = take_scan(take, &retries->marked, {.snapshot = retries->snapshot});
	retries->are_partly_read = has_enough_retries(take);
	take->rotation = nullptr;
	rotation->retries.sort_by(&Retry::key);
	/* those that were lined up have turns in this call */
	if (take->taken.must_commit)
		CommandCounterIncrement();
}

int64
retries_take_turn(Take *take, const DueRetries *retries, KeyRotation *rotation, int64 most, bool refused)
{
	const int64 key = rotation->turn.key;
	TupleTableSlot *slot = nullptr;
	int64 left = rotation->turn.from;
	bool goes_on = !is_done(take);
	const auto take_new = [&](int64 up_to, TimestampTz enqueued_by) {
		take_new_of_turn(take, rotation, &left, {.most = up_to, .enqueued_by = enqueued_by});
	};
	/* returns whether the retry has had its turn */
	const auto take_one = [&](ItemPointerData tid) {
		const auto take_it = [&] {
			RowOutcome outcome = RowOutcome::gone;

			with_row_context(take->per_row, [&] {
				if (table_tuple_fetch_row_version(take->messages.table, &tid, retries->snapshot, slot))
					outcome = refused ? line_up(take, slot) : take_row(take, slot, retries->snapshot);
			});
			return outcome;
		};

		if (slot == nullptr)
			slot = table_slot_create(take->messages.table, nullptr);

		const RowOutcome outcome = take_or_yield(take, most, take_it, take_new);
		const bool had_turn = outcome != RowOutcome::refused && outcome != RowOutcome::yields;

		goes_on = had_turn && take->taken.count < most && !is_done(take);
		return had_turn;
	};

	if (refused &&
		(take->look_only || (rotation->retries.count < max_retries && !admission_waits_long(&take->admission))))
		return left;
	for (Retry *retry = key_rotation_retries(rotation, key);
		 goes_on && retry != rotation->retries.end() && retry->key == key; retry++)
		if (ItemPointerIsValid(&retry->tid) && take_one(retry->tid))
			ItemPointerSetInvalid(&retry->tid);
	/* the scan has given up among the retries of others, and the key's new messages must not overtake its own */
	if (goes_on && !refused && !take->look_only && key != ledger::no_key && retries->are_partly_read)
		each_retry_of_key(take, retries, key, [&](ItemPointerData tid) { return take_one(tid) && goes_on; });
	if (slot != nullptr)
		ExecDropSingleTupleTableSlot(slot);
	return left;
}

void
retries_look_ahead(Take *take, const DueRetries *retries)
{
	if (retries->snapshot == nullptr || take->taken.count > 0 || is_done(take))
		return;

	MarkedScan beyond = {retries->marked.key, false, {}, horizon_of(&retries->marked, take->now)};

	if (retries->left > take->now)
		look_again_at(take, retries->left);
	/* a retry that must wait keeps the mark from reaching the horizon */
	else if (beyond.from != DT_NOEND)
		(void) take_scan(take, &beyond);
}

void
retries_end(const DueRetries *retries)
{
	UnregisterSnapshot(retries->snapshot);
}

} // namespace queen
