/*
 * ending.h: the one place that decides how a job ends, and records it. README.md has the table. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_ENDING_H
#define QUEEN_WORKQUEUE_ENDING_H

#include "queue/queues.h"
#include "timer_store/timer_rows.h"
#include "workqueue/job_notes.h"
#include "workqueue/message_rows.h"

namespace queen
{

enum class JobEnd
{
	none, /* it goes on */
	completed,
	replaced,
	exhausted,
	expired,
};

/* How a job that no consumer has must end now. deliveries includes those that rolled back. */
JobEnd job_due_end(const QueueRow *queue, const MessageRow *row, JobClaim claim, int32 deliveries, TimestampTz now);

/* Record the end of a job whose row the caller has just deleted. */
void job_end(const MessageTable *messages, const QueueRow *queue, const MessageRow *row, JobEnd end, int32 deliveries);

/* Call when a timer's message will never be delivered. If it is a delayed job, this frees its dedup_key. */
void job_end_delayed(const TimerRow *timer);

} // namespace queen

#endif
