/*
 * step_options.h: the options that a SQL handler sets for all its calls on steps and flows. All functions raise 22023.
 */
#ifndef QUEEN_WORKQUEUE_FLOWS_STEP_OPTIONS_H
#define QUEEN_WORKQUEUE_FLOWS_STEP_OPTIONS_H

#include "server/calls/json_fields.h"

namespace queen
{

enum class WriteAfterWait
{
	warn,
	refuse,
	allow,
};

/* All zero gives the defaults of version 1.3. */
struct StepOptions
{
	WriteAfterWait write_after_wait;
	bool saves_failures;
	bool warns_of_failures; /* nobody has chosen whether to save them */
	bool resets_attempts;
	bool wakes_on_any;
	bool children_are_strict;
	bool drops_whole_flows;
};

inline constexpr JsonField step_option_fields[] = {{"write_after_wait", TEXTOID}, {"save_failures", BOOLOID},
												   {"reset_attempts", BOOLOID},	  {"wake_on", TEXTOID},
												   {"on_child_failure", TEXTOID}, {"duplicates", TEXTOID}};

inline constexpr const char *step_options_of_1_4 =
	R"({"write_after_wait": "refuse", "save_failures": true, "reset_attempts": true,)"
	R"( "wake_on": "any", "on_child_failure": "wait", "duplicates": "flow"})";

/* The object may be null. */
StepOptions step_options_read(Jsonb *object);

/* Single options, which calls have too. */
bool option_wakes_on_any(NullableDatum wake_on, bool otherwise);
bool option_drops_whole_flows(NullableDatum duplicates, bool otherwise);

} // namespace queen

#endif
