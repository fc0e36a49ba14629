/*
 * compensation.h: cancelling a job that has asked to run once more first. README.md has the states. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_END_COMPENSATION_H
#define QUEEN_WORKQUEUE_END_COMPENSATION_H

#include "queue/queues.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

/* Mark a row, which the caller then writes. Its attempts count anew after so many, and it no longer expires. */
void compensation_mark(MessageRow *row, int32 excused);

/* The same for a locked row that no consumer has, and make it ready. */
void compensation_begin(MessageTable *messages, const QueueRow *queue, const MessageRow *before, bool is_own = false);

/* Lock it first. Returns false at once if another transaction has locked or changed it. */
bool compensation_try_to_begin(MessageTable *messages, const QueueRow *queue, TupleTableSlot *message,
							   Snapshot snapshot);

} // namespace queen

#endif
