/*
 * cleaner.h: deleting messages that can no longer be delivered. All functions raise; none waits.
 */
#ifndef QUEEN_WORKQUEUE_END_CLEANER_H
#define QUEEN_WORKQUEUE_END_CLEANER_H

#include "core/low_mark.h"
#include "queue/queues.h"
#include "server/tables/step_budget.h"
#include "workqueue/rows/job_notes.h"

namespace queen
{

/*
 * Delete expired messages of all tenants: one bounded step of a pass, of which a process runs one at a time. Returns
 * false at the end of the pass, and sets *next to when more messages expire (DT_NOEND if none are known to).
 */
bool messages_expire_step(bool first, TimestampTz *next);

/* Where a search for exhausted jobs goes on. */
struct BurialPosition
{
	int64 queue_id = 0;
	int stretch = 0;
	int64 from = core::mark_bottom;
};

/*
 * Make dead letters of jobs that have no attempt left, since no consumer may come to do so: one bounded step of a pass
 * over all queues. Does not read what is hidden until after began. Returns false at the end of the pass.
 */
bool exhausted_bury_step(BurialPosition *at, TimestampTz began);

/* The same for all of one queue, with those that a lowered maximum has exhausted during their retry delay. */
void exhausted_bury_all(const QueueRow *queue);

/* End a job that was cancelled or replaced while a consumer had it, or have it compensate. Returns false if it still needs its note. */
bool noted_job_end(const QueueRow *queue, const core::Uuid &id, JobNote note);

/* Might a user's trigger or constraint refuse the record of a job's end? */
bool job_records_are_altered();

} // namespace queen

#endif
