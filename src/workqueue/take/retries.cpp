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

} // namespace

void
retries_begin(Take *take, DueRetries *retries, KeyRotation *rotation)
{
	const MarkKey key = {take->messages.install_id, take->queue->log_id, rotation->any.key.priority,
						 MarkedIndex::in_flight};

	retries->snapshot = nullptr;
	marked_scan_begin(&retries->marked, &key);
	if (mark_is_idle(take->now, key.index, retries->marked.from))
		return look_again_at(take, retries->marked.from);
	retries->snapshot = register_latest_snapshot();
	rotation->retries.reserve(max_retries);
	take->rotation = rotation;
	retries->left = take_scan(take, &retries->marked, {.snapshot = retries->snapshot});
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
	Retry *retry = key_rotation_retries(rotation, key);
	TupleTableSlot *slot = nullptr;
	int64 left = rotation->turn.from;
	const auto take_it = [&] {
		RowOutcome outcome = RowOutcome::gone;

		with_row_context(take->per_row, [&] {
			if (table_tuple_fetch_row_version(take->messages.table, &retry->tid, retries->snapshot, slot))
				outcome = refused ? line_up(take, slot) : take_row(take, slot, retries->snapshot);
		});
		return outcome;
	};
	const auto take_new = [&](int64 up_to, TimestampTz enqueued_by) {
		take_new_of_turn(take, rotation, &left, {.most = up_to, .enqueued_by = enqueued_by});
	};

	if (refused &&
		(take->look_only || (rotation->retries.count < max_retries && !admission_waits_long(&take->admission))))
		return left;
	for (; retry != rotation->retries.end() && retry->key == key && !is_done(take); retry++)
	{
		if (!ItemPointerIsValid(&retry->tid))
			continue;
		if (slot == nullptr)
			slot = table_slot_create(take->messages.table, nullptr);

		const RowOutcome outcome = take_or_yield(take, most, take_it, take_new);

		if (outcome == RowOutcome::refused || outcome == RowOutcome::yields)
			break;
		ItemPointerSetInvalid(&retry->tid);
		if (take->taken.count == most)
			break;
	}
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
