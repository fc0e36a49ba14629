/*
 * bury.h: dead letters of work queues.
 */
#ifndef QUEEN_WORKQUEUE_BURY_H
#define QUEEN_WORKQUEUE_BURY_H

#include "queue/queues.h"
#include "workqueue/message_rows.h"

namespace queen
{

/* Insert the dead letter for a message that the caller has just deleted. Raises. */
void message_bury(const MessageTable *messages, const QueueRow *queue, const MessageRow *row, int32 attempts);

} // namespace queen

#endif
