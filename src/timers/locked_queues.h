/*
 * locked_queues.h: queues whose timers are skipped for a while, because another transaction keeps the queue locked.
 *
 * A lock is not the timer's fault, so it costs no attempt and nothing is written. This process remembers the queue and
 * retries a few such queues from time to time. Holds are hints: forgetting one only costs time.
 */
#ifndef QUEEN_TIMERS_LOCKED_QUEUES_H
#define QUEEN_TIMERS_LOCKED_QUEUES_H

#include "core/task_schedule.h"
#include "server/calls/errors.h"
#include "server/pg.h"

namespace queen
{

struct TimerQueueKey
{
	pg_uuid_t tenant;
	char name[max_name_bytes + 1]; /* padded with zeros */
};

enum class QueueHold
{
	none,
	held,	/* skip it */
	trying, /* it was held; this step tries it */
};

TimerQueueKey queue_key(const pg_uuid_t *tenant, Name queue);

/* Release all holds. */
void locked_queues_forget();

/*
 * Begin a step: release the queues that were tried and not held again, and choose a few to try now. Calls due for each
 * of these with the earliest time that was skipped.
 */
void locked_queues_begin(core::Micros now, void (*due)(TimestampTz earliest));

/* When the next queue is to be tried, core::never if there is none. */
core::Micros locked_queues_next();

/* The state of a queue. at is the visible_at of one of its timers, and is remembered if the queue is held. */
QueueHold locked_queue_state(const pg_uuid_t *tenant, Name queue, TimestampTz at);

/*
 * Hold a queue. earliest is the first visible_at among its undelivered timers. Unless it is known to be the locked one,
 * it is retried at once, by itself. Returns true if it is known to be locked and had no hold before.
 */
bool locked_queue_hold(const TimerQueueKey *queue, TimestampTz earliest, bool known, core::Micros now);

} // namespace queen

#endif
