/*
 * step_way.h: the way that earlier runs of a job have gone. See README.md. All functions raise. Names are as stored.
 */
#ifndef QUEEN_WORKQUEUE_FLOWS_STEP_WAY_H
#define QUEEN_WORKQUEUE_FLOWS_STEP_WAY_H

#include "workqueue/steps/step_rows.h"

namespace queen
{

/* What a replay must come to after this failure, which is one of these steps in the order of their ends, and before the next. */
LocalArray<const char *> way_after(const LocalArray<JobStep> &steps, const JobStep *failure);

/* The furthest step or wait, or null. */
const char *way_end(const LocalArray<JobStep> &steps);

} // namespace queen

#endif
