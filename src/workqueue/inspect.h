/*
 * inspect.h: looking at messages of a work queue without taking them.
 */
#ifndef QUEEN_WORKQUEUE_INSPECT_H
#define QUEEN_WORKQUEUE_INSPECT_H

#include "core/types.h"
#include "queue/queues.h"

namespace queen
{

/* Does the snapshot see the message in the queue? If so, sets enqueued_at. Raises. */
bool message_exists(const QueueRow *queue, const core::Uuid &id, Snapshot snapshot, TimestampTz *enqueued_at);

} // namespace queen

#endif
