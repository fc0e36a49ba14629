/*
 * take_row.h: what a dequeue does with each row that it finds. Only take.cpp uses it. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_TAKE_ROW_H
#define QUEEN_WORKQUEUE_TAKE_TAKE_ROW_H

#include "workqueue/take/key_rotation.h"
#include "workqueue/take/take.h"

namespace queen
{

/* The state of a call. */
struct Take
{
	FunctionCallInfo fcinfo; /* receives the deliveries; null to only check for work */
	const QueueRow *queue;
	int64 most;
	int64 visibility;
	TakeMode mode;
	int64 turn_length = 1;
	bool moves; /* first deliveries are written as moves */
	TimestampTz now = GetCurrentTimestamp();
	TakeResult taken;
	MessageTable messages;
	int16 shard; /* counts the messages that this process has in flight */
	int64 burials;
	PassedBy passed = passed_none;
	Admission admission;
	bool at_limit; /* of the whole queue */
	MemoryContext per_row;
	KeyRotation *rotation;			 /* while retries are collected for it */
	bool unsearched[priority_count]; /* keys were skipped that may have messages */
};

/* What a scan did with a row. */
enum class RowOutcome
{
	gone,	 /* taken, buried, locked or expired: the mark may pass it */
	left,	 /* for a later call */
	later,	 /* in the delay after a rollback, or held by a producer; there are few of either */
	refused, /* by a limit */
	queued,	 /* a retry that waits for its key's turn */
};

inline bool
is_done(const Take *take)
{
	return take->taken.alone || take->at_limit || take->taken.count == take->most;
}

inline bool
has_delivered(const Take *take)
{
	return take->mode == TakeMode::after_others || take->taken.count > 0;
}

inline bool
is_refused(Take *take, Refusal why)
{
	take->at_limit = why >= Refusal::in_flight;
	return why != Refusal::none;
}

/* Deliver, bury or leave the message in the slot, which was found with this snapshot. */
RowOutcome take_row(Take *take, TupleTableSlot *slot, Snapshot snapshot);

/* Make a retry READY again, so that it waits for its key's turn. A waiting call returns, to commit that. */
RowOutcome line_up(Take *take, TupleTableSlot *slot);

} // namespace queen

#endif
