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

/* A state, or several separated by commas (22004, 22023). */
JobStates job_states_argument(FunctionCallInfo fcinfo, int argno);

/* A value of resume_after, and reading it back (22023). The latter returns false if the argument is null. */
const char *job_position_text(const ListPage *page, const JobChoice *choice, const WalkPosition &at);
bool job_position_argument(FunctionCallInfo fcinfo, int argno, const ListPage *page, const JobChoice *choice,
						   WalkPosition *at);

} // namespace queen

#endif
