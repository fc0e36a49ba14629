/*
 * step_options.cpp: reading the options of steps and flows. See step_options.h.
 *
 * Raises. No locks. Runs in backends and handlers' processes.
 */
#include "workqueue/flows/step_options.h"

namespace queen
{

StepOptions
step_options_read(Jsonb *object)
{
	NullableDatum values[std::size(step_option_fields)];

	json_object_read(object, "options", step_option_fields, values, "option");

	const auto [write_after_wait, save_failures, reset_attempts, wake_on, on_child_failure, duplicates] = values;

	return {(WriteAfterWait) json_option_choice(write_after_wait, "write_after_wait", {"warn", "refuse", "allow"}),
			json_option_flag(save_failures),
			save_failures.isnull,
			json_option_flag(reset_attempts),
			option_wakes_on_any(wake_on, false),
			json_option_choice(on_child_failure, "on_child_failure", {"run", "wait"}) == 1,
			option_drops_whole_flows(duplicates, false)};
}

bool
option_wakes_on_any(NullableDatum wake_on, bool otherwise)
{
	return json_option_choice(wake_on, "wake_on", {"step", "any"}, otherwise) == 1;
}

bool
option_drops_whole_flows(NullableDatum duplicates, bool otherwise)
{
	return json_option_choice(duplicates, "duplicates", {"job", "flow"}, otherwise) == 1;
}

} // namespace queen
