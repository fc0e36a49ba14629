/*
 * step_names.h: the names under which later waits, saved failures and the answers of queen.had_passed are stored. All functions raise.
 *
 * A control character and a number follow the user's name. No user can choose such a name, so none needs escaping.
 */
#ifndef QUEEN_WORKQUEUE_STEPS_STEP_NAMES_H
#define QUEEN_WORKQUEUE_STEPS_STEP_NAMES_H

#include "server/calls/errors.h"

namespace queen
{

struct StepName
{
	const char *base;
	int32 round = 1;
	bool is_failure = false;
	bool is_marker = false;
};

const char *step_name_stored(const StepName &name);
StepName step_name_parse(const char *stored);

/* For people: "approval#2". */
const char *step_name_shown(const char *stored);

/* As name_from_text, for a stored name. */
void step_name_check(const text *stored);

} // namespace queen

#endif
