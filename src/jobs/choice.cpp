/*
 * choice.cpp: the arguments that select jobs. See choice.h.
 *
 * Raises. No locks. Runs in backends, also on a standby.
 */
#include "jobs/choice.h"

#include "server/calls/call_site.h"
#include "workqueue/put/put.h"

namespace queen
{

namespace
{

enum Argument : int
{
	arg_state = 1,
	arg_key,
	arg_containing,
	arg_headers,
	arg_matching,
	arg_vars,
	arg_error,
	arg_priority,
};

static_assert(arg_priority + 1 == arg_after_job_choice);

JobStates
state_named(const char *name)
{
	for (int state = 0; state < job_state_count; state++)
		if (strcmp(name, job_state_name((JobState) state)) == 0)
			return state_bit((JobState) state);
	return 0;
}

JobStates
states_argument(FunctionCallInfo fcinfo)
{
	JobStates states = 0;
	List *names;
	ListCell *cell;

	const char *given = text_to_cstring(PG_GETARG_TEXT_PP(arg_state));
	bool is_valid = SplitIdentifierString(pstrdup(given), ',', &names) && names != NIL;

	foreach (cell, names)
	{
		is_valid &= state_named((char *) lfirst(cell)) != 0;
		states |= state_named((char *) lfirst(cell));
	}
	if (!is_valid)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("invalid state \"%s\"", given),
						errhint("Valid states are scheduled, ready, running, retrying, dead, completed, cancelled, "
								"expired, and replaced. Separate several with commas.")));
	return states;
}

} // namespace

JobChoice
job_choice_arguments(FunctionCallInfo fcinfo, const char *everything_hint)
{
	const bool changes = everything_hint != nullptr;
	JobChoice choice = {};
	bool any = false;
	const auto given = [&](int argno, const char *what) {
		const bool result = changes ? has_filter(fcinfo, argno, what) : has_argument(fcinfo, argno);

		any |= result;
		return result;
	};

	if (given(arg_state, "state"))
		choice.states = states_argument(fcinfo);
	if (given(arg_priority, "priority"))
		choice.priority = priority_argument(fcinfo, arg_priority);
	if (given(arg_error, "error"))
		choice.error = PG_GETARG_TEXT_PP(arg_error);
	choice.filter = filter_arguments(fcinfo, {.key = arg_key,
											  .containing = arg_containing,
											  .headers = arg_headers,
											  .matching = arg_matching,
											  .vars = arg_vars,
											  .everything_hint = everything_hint});
	if (changes && choice.error != nullptr && VARSIZE_ANY_EXHDR(choice.error) == 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("error must not be empty"),
						errhint("%s", everything_hint)));
	if (changes && !any && !choice.filter.is_given)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("no criterion for jobs is given"),
						errhint("%s", everything_hint)));
	return choice;
}

} // namespace queen
