/*
 * job_troubles.h: finding, among the jobs that a collection visits, those that keep failing or do not finish.
 */
#ifndef QUEEN_MONITOR_JOB_TROUBLES_H
#define QUEEN_MONITOR_JOB_TROUBLES_H

#include "monitor/collection.h"

namespace queen
{

/* The row is that of a job of the queue that has been delivered. Raises. */
void job_troubles_note(JobTroubles *troubles, int64 queue_id, TupleTableSlot *slot, TimestampTz now);

void job_troubles_add(JobTroubles *troubles, const JobTroubles &more);

bool awaits_step(TupleTableSlot *slot);

} // namespace queen

#endif
