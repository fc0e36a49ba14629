/*
 * survivor.h: a job that stands for a dropped duplicate must serve both producers. All functions raise.
 *
 * It keeps its id and content, and gets the higher priority, the earlier start and the later expiry of the two.
 */
#ifndef QUEEN_WORKQUEUE_PUT_SURVIVOR_H
#define QUEEN_WORKQUEUE_PUT_SURVIVOR_H

#include "timer_store/timer_rows.h"
#include "workqueue/put/put.h"

namespace queen
{

TimestampTz expiry_of_duplicate(const PutTarget *target, const WorkMessage *duplicate);

/* The survivor is a locked timer. It becomes a message at once if it is then due. */
void survivor_merge_delayed(PutTarget *target, TimerTable *timers, TimerRow *timer, const WorkMessage *duplicate);

/* The survivor is a locked message. */
void survivor_merge_waiting(PutTarget *target, const MessageRow *survivor, const WorkMessage *duplicate);

/* A consumer has the survivor, so its row cannot be changed. */
void survivor_merge_running(PutTarget *target, const MessageRow *survivor, const WorkMessage *duplicate);

/*
 * A job may enqueue its own next run before it is acknowledged. So a transaction remembers a duplicate that it dropped
 * for a running job, and enqueues it if it ends that job. The session that has taken the job remembers it beyond the
 * commit, for that delivery's completion. A job that is delivered again sends its next run again.
 */
void successor_remember(const MessageRow *running, const WorkMessage *successor);
void successor_forget(const core::Uuid &running);

/* Null if there is none. */
const WorkMessage *successor_of(const core::Uuid &running);

/* The same from an earlier transaction of this session, during that delivery. */
const WorkMessage *successor_carried(const core::Uuid &running, TimestampTz delivered_at);

/* For put_participant: carry this transaction's successors beyond its commit. The second never raises. */
void successors_carry();
void successors_end_transaction(bool committed);

} // namespace queen

#endif
