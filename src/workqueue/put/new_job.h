/*
 * new_job.h: the parts of enqueue.cpp that flows use, too. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_PUT_NEW_JOB_H
#define QUEEN_WORKQUEUE_PUT_NEW_JOB_H

#include "timer_store/delayed.h"
#include "workqueue/put/dedup.h"

namespace queen
{

struct NewJob
{
	WorkMessage message;
	OwnHeaders own; /* job_admit adds them to those of the message */
	Uniqueness unique;
};

/*
 * An element of queen.enqueue_many, admitted, but without its id. With in_flow, the further fields of queen.enqueue_flow
 * are ignored.
 */
NewJob job_of_object(const Entrance &entrance, const JsonbValue *object, TimestampTz now, bool in_flow = false);

/* Returns false if the job is dropped as a duplicate. Its id then changes as work_dedup_claim says. */
bool new_job_add(PutTarget *target, const Entrance &entrance, DelayedWriter *delayed, NewJob *job);

} // namespace queen

#endif
