/*
 * turns.cpp: the turns of keys. See turns.h.
 *
 * Raises. Locks: the rows that are taken, without waiting, to the end of the transaction. Runs in backends.
 */
#include "workqueue/take/turns.h"

#include "server/memory/row_context.h"
#include "workqueue/take/take_limits.h"
#include "workqueue/take/take_row.h"
#include "workqueue/take/take_scan.h"

namespace queen
{

namespace
{

/* Take messages of the walk's key, until the call has most or one needs a scan. Returns the first order that is left. */
int64
take_on_walk(Take *take, KeyWalk *walk, int64 key, int64 most)
{
	while (!is_done(take) && take->taken.count < most && key_walk_fetch(walk, key))
	{
		RowOutcome outcome;

		with_row_context(take->per_row, [&] { outcome = take_row(take, walk->scan.slot, walk->scan.snapshot); });
		if (outcome != RowOutcome::gone)
			break;
		key_walk_pass(walk);
	}
	return walk->key == key ? walk->order : core::mark_nothing;
}

} // namespace

void
turns_begin(Take *take, KeyRotation *rotation, int16 priority, int64 patience)
{
	key_rotation_open(rotation, &take->messages, &take->admission, priority, !take->look_only, patience);
	if (take->walks)
		rotation->walk = {&take->messages, take->queue->log_id, priority};
}

void
turns_take(Take *take, KeyRotation *rotation, const DueRetries *retries)
{
	const ledger::Turn &turn = rotation->turn;
	bool keyless = true; /* there may be some */
	SideTurns side;

	side_turns_begin(take, &side, rotation->any.key.priority);
	take->turns = rotation;
	while (!is_done(take) && key_rotation_next(rotation))
	{
		const int64 before = take->taken.count;
		const bool others_wait = !turn.only || (keyless && turn.key != ledger::no_key);
		const int64 most = others_wait ? before + take->turn_length : take->max_messages;
		const auto may_go_on = [&] { return !is_done(take) && take->taken.count < most; };
		const bool refused = limits_refuse(take, turn.key);
		const bool at_rate = refused && only_new_jobs_are_refused(take);
		MarkedScan of_key = {rotation->any.key, false, {}, turn.from};
		int64 left;

		of_key.key.key_hash = turn.key;
		/* the key has no mark that would skip what this call has taken */
		if (rotation->looked_up && before > 0)
			CommandCounterIncrement();
		/* from a mark in the side line, the key's own scan gets there at once */
		if (at_rate || (!refused && turn.from < side_line_orders))
			side_turns_take(take, &side, turn.key, most, false);
		left = of_key.from = take->taken.count == most
								 ? turn.from
								 : retries_take_turn(take, retries, rotation, most, refused && !at_rate);
		if (at_rate && may_go_on())
			side_turns_take(take, &side, turn.key, most, true);
		if (may_go_on() && key_rotation_walk(rotation))
			left = of_key.from = take_on_walk(take, &rotation->walk, turn.key, most);
		if (turn.key != ledger::no_key && left != core::mark_nothing && !refused && may_go_on())
			left = take_scan(take, &of_key, {.most = most, .turn = rotation});
		else if (turn.key == ledger::no_key && keyless && may_go_on())
		{
			take_keyless(take, rotation->any.key.priority, {.most = most});
			keyless = take->taken.count > before;
		}
		key_rotation_end(rotation, take->taken.count > before, left, refused && !take->at_limit);
	}
	take->turns = nullptr;
	side_turns_end(&side);
}

void
turns_end(Take *take, KeyRotation *rotation)
{
	take->unsearched[rotation->any.key.priority - priority_low] = rotation->skipped;
	key_rotation_close(rotation, take->at_limit && rotation->lapping);
}

} // namespace queen
