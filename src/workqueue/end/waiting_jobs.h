/*
 * waiting_jobs.h: ending a job's wait for a step. See ../flows/README.md. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_END_WAITING_JOBS_H
#define QUEEN_WORKQUEUE_END_WAITING_JOBS_H

#include "workqueue/steps/step_rows.h"

namespace queen
{

/*
 * If the job waits for this step or wakes on any, or if step is null, wake or bury it as the step says. Returns false at once if
 * another transaction is in the way.
 */
bool job_try_resume(const JobRef &job, const char *step);

/* The same, but leave it to the pulse then. */
void job_resume(const JobRef &job, const char *step);

/* Did it become a dead letter because a job that it needs will never complete? */
bool job_has_lost_need(const JobRef &job);

/* Before job_rejoin_flow: have that wait bury the job again, unless it is cancelled there. */
void job_keep_lost_need(const JobRef &job);

/* A dead job with these marks is in queen.messages again, and must not start before the delay. It does without lost needs. */
void job_rejoin_flow(const JobRef &job, int16 flow, int64 delay);

} // namespace queen

#endif
