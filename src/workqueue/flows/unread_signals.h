/*
 * unread_signals.h: the signals with which a queue's jobs have ended. See README.md. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_FLOWS_UNREAD_SIGNALS_H
#define QUEEN_WORKQUEUE_FLOWS_UNREAD_SIGNALS_H

#include "queue/queues.h"
#include "server/memory/containers.h"

namespace queen
{

struct UnreadSignals
{
	int64 queue_id;
	int64 count; /* since the queue was created */
	TimestampTz last_at;
	const char *latest; /* a line for each of the last few jobs that had different names */
};

/* Count those of a job that has ended, once, unless it was cancelled. Waits for the count's row and the signals. */
void unread_signals_report(const QueueRow *queue, const core::Uuid &id, bool was_cancelled);

/* Of all queues. It works on a standby. */
LocalArray<UnreadSignals> unread_signals_read();

} // namespace queen

#endif
