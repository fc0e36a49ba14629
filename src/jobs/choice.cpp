/*
 * choice.cpp: the arguments that select jobs. See choice.h.
 *
 * Raises. No locks. Runs in backends, also on a standby.
 */
#include "jobs/choice.h"

#include "server/calls/call_site.h"
#include "server/calls/clipping.h"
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

char
position_kind(const JobChoice *choice)
{
	return choice->oldest_first ? 'J' : 'j';
}

} // namespace

JobStates
job_states_argument(FunctionCallInfo fcinfo, int argno)
{
	JobStates states = 0;
	List *names;
	ListCell *cell;

	require_argument(fcinfo, argno, "state");

	const char *given = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	bool is_valid = SplitIdentifierString(pstrdup(given), ',', &names) && names != NIL;

	foreach (cell, names)
	{
		is_valid &= state_named((char *) lfirst(cell)) != 0;
		states |= state_named((char *) lfirst(cell));
	}
	if (!is_valid)
		raise_invalid(
			errmsg("invalid state \"%s\"", excerpt(given)),
			errhint("Valid states are scheduled, ready, running, retrying, waiting, dead, completed, cancelled, "
					"expired, and replaced. Separate several with commas."));
	return states;
}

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
		choice.states = job_states_argument(fcinfo, arg_state);
	choice.is_by_state = (choice.states & unfinished_states) != unfinished_states;
	if (given(arg_priority, "priority"))
		choice.priority = priority_argument(fcinfo, arg_priority);
	if (given(arg_error, "error"))
		choice.error = PG_GETARG_TEXT_PP(arg_error);
	choice.filter = filter_arguments(fcinfo, {.key = arg_key,
											  .containing = arg_containing,
											  .headers = arg_headers,
											  .matching = arg_matching,
											  .vars = arg_vars,
											  .everything_hint = everything_hint,
											  .has_errors = true,
											  .has_states = true});
	if (changes && choice.error != nullptr && VARSIZE_ANY_EXHDR(choice.error) == 0)
		raise_invalid(errmsg("error must not be empty"), errhint("%s", everything_hint));
	if (changes && !any && !choice.filter.is_given)
		raise_invalid(errmsg("no criterion for jobs is given"), errhint("%s", everything_hint));
	return choice;
}

const char *
job_position_text(const ListPage *page, const JobChoice *choice, const WalkPosition &at)
{
	return position_text(position_kind(choice),
						 {page->selection, at.stretch, at.split, at.skipped, at.key, at.tie[0], at.tie[1]});
}

bool
job_position_argument(FunctionCallInfo fcinfo, int argno, const ListPage *page, const JobChoice *choice,
					  WalkPosition *at)
{
	int64 numbers[7];

	if (!position_argument(fcinfo, argno, position_kind(choice), numbers))
		return false;
	*at = {numbers[1], numbers[2], numbers[3], numbers[4], {numbers[5], numbers[6]}};
	if (numbers[0] != page->selection || !job_walk_can_resume(*at))
		raise_bad_position(fcinfo, argno);
	return true;
}

} // namespace queen
