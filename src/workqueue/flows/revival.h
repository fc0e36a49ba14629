/*
 * revival.h: running a cancelled dead letter that has asked to compensate. Raises.
 */
#ifndef QUEEN_WORKQUEUE_FLOWS_REVIVAL_H
#define QUEEN_WORKQUEUE_FLOWS_REVIVAL_H

#include "workqueue/steps/step_rows.h"

namespace queen
{

/* Does nothing unless the job is still dead. The caller must bound its waits. */
void job_revive_to_compensate(const JobRef &job);

} // namespace queen

#endif
