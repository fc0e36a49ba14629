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
	Name dedup_key; /* its data is null if there is none */
	DuplicateJob action;
};

/* An element of queen.enqueue_many, without its id. With in_flow, the further fields of queen.enqueue_flow are ignored. */
NewJob job_of_object(const JsonbValue *object, TimestampTz now, bool in_flow = false);

/* If the job is dropped as a duplicate, its id becomes that of the earlier one. */
void new_job_add(PutTarget *target, DelayedWriter *delayed, NewJob *job);

} // namespace queen

#endif
