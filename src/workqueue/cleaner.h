/*
 * cleaner.h: deleting messages that can no longer be delivered. All functions raise; none waits.
 */
#ifndef QUEEN_WORKQUEUE_CLEANER_H
#define QUEEN_WORKQUEUE_CLEANER_H

#include "queue/queues.h"
#include "server/step_budget.h"

namespace queen
{

/*
 * Delete expired messages of all tenants: one bounded step of a pass, of which a process runs one at a time. Returns
 * false at the end of the pass, and sets *next to when more messages expire (DT_NOEND if none are known to).
 */
bool messages_expire_step(bool first, TimestampTz *next);

/* End a job that was cancelled while a consumer had it, unless a dequeue has done so. Returns false if it remains. */
bool cancelled_job_end(const QueueRow *queue, const core::Uuid &id);

/* Delete messages of a dropped log, as far as the budget allows. Returns true if none are left. */
bool messages_delete_log(int64 log_id, StepBudget *budget);

} // namespace queen

#endif
