/*
 * take_row.h: what a dequeue does with each row that it finds. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_TAKE_ROW_H
#define QUEEN_WORKQUEUE_TAKE_TAKE_ROW_H

#include "workqueue/take/take_state.h"

namespace queen
{

/* What a scan did with a row. */
enum class RowOutcome
{
	gone,	 /* taken, buried, locked or expired: the mark may pass it */
	left,	 /* for a later call */
	later,	 /* in the delay after a rollback, or held by a producer; there are few of either */
	refused, /* by a limit */
	queued,	 /* a retry that waits for its key's turn */
	yields,	 /* a retry that lets new messages go first: see fairness.h */
};

/* Deliver, bury or leave the message in the slot, which was found with this snapshot. */
RowOutcome take_row(Take *take, TupleTableSlot *slot, Snapshot snapshot);

/*
 * A call considers so many retries of a priority for turns, beyond those that it may deliver. It moves further ones to
 * the index of keys. That locks them, so it is only done when others need the room.
 */
inline constexpr int max_retries = 100;

inline bool
has_enough_retries(const Take *take)
{
	return take->rotation->retries.count >= max_retries + take->max_messages;
}

/* Let a retry wait for its turn, among the call's retries or else in the index of keys. */
RowOutcome queue_retry(Take *take, TupleTableSlot *slot);

/* Make a retry READY again, so that it waits for its key's turn. A waiting call returns, to commit that. */
RowOutcome line_up(Take *take, TupleTableSlot *slot);

/* ---- write_delivery.cpp: writing the row of a delivered job in the cheapest way. See README.md. Raises ---- */

/* Replace before, which is in the slot, with row. Returns false at once if another transaction has locked or changed it. */
bool write_delivery(Take *take, TupleTableSlot *slot, const MessageRow *before, MessageRow *row);

} // namespace queen

#endif
