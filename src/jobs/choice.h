/*
 * choice.h: the arguments by which list_jobs, count_jobs and cancel_jobs select jobs. Raises.
 */
#ifndef QUEEN_JOBS_CHOICE_H
#define QUEEN_JOBS_CHOICE_H

#include "jobs/walk.h"

namespace queen
{

inline constexpr int arg_after_job_choice = 9;

/*
 * Read the arguments from state to priority. A function that changes jobs passes the hint that says how to select them
 * all. It then needs a criterion (22023), and none may be empty, or null from a query (22004).
 */
JobChoice job_choice_arguments(FunctionCallInfo fcinfo, const char *everything_hint = nullptr);

} // namespace queen

#endif
