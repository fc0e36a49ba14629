/*
 * cancelled.h: ending jobs that were cancelled while a consumer had them, if no dequeue does so first. Raises.
 */
#ifndef QUEEN_WORKQUEUE_CANCELLED_H
#define QUEEN_WORKQUEUE_CANCELLED_H

#include "queue/queues.h"

namespace queen
{

/* End a job that has the note "cancelled", without waiting. Returns false if somebody still has it. */
bool cancelled_job_end(const QueueRow *queue, const core::Uuid &id);

} // namespace queen

#endif
