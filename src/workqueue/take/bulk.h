/*
 * bulk.h: which shortcuts a call of dequeue_many may take: long turns, walks and moves. See README.md. Raises.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_BULK_H
#define QUEEN_WORKQUEUE_TAKE_BULK_H

#include "workqueue/rows/receipts.h"
#include "workqueue/take/take_state.h"

namespace queen
{

/* Choose them, once the call has opened its table and its limits. */
inline void
bulk_begin(Take *take)
{
	/* A turn delivers a tenth of the call, but at most so many messages. Longer turns would save little. */
	constexpr int64 longest_turn = 10;

	/* A smaller call has too few turns to pay for a walk over the keys. */
	constexpr int64 min_walk = 8;

	if (take->mode != TakeMode::bulk || take->max_messages == 1 || take->admission.limited)
		return;
	take->turn_length = std::clamp<int64>(take->max_messages / 10, 1, longest_turn);
	take->walks = take->max_messages >= min_walk;
	take->moves = message_moves_begin(&take->messages, receipt_note_place);
}

/* May the delivery that turns before, which is in the slot, into row be written as a move? */
inline bool
bulk_may_move(const Take *take, TupleTableSlot *slot, const MessageRow *before, const MessageRow *row)
{
	return take->moves && !before->in_flight && row->attempts == 1 && row_allows_move(slot);
}

} // namespace queen

#endif
