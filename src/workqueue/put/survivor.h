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
 * for a running job, and enqueues it if it ends that job.
 */
void successor_remember(const QueueRow *queue, const MessageRow *running, const WorkMessage *successor);
void successor_forget(const core::Uuid &running);

/* Null if there is none. */
const WorkMessage *successor_of(const core::Uuid &running);

/* Before the commit: warn if a job of this session has sent a next run that will not be enqueued. */
void successors_warn();

} // namespace queen

#endif
