/*
 * pause.cpp: queen pause and queen resume.
 */
#include "commands/steering.h"

namespace queen::cli
{

namespace
{

ExitStatus
switch_deliveries(const Arguments &arguments, const char *action)
{
	Steering steering(arguments);

	arguments.at_most_one_of({"group", "cron"});
	steering.take({"group"});
	steering.take_as("cron", "timer");
	return arguments.has("cron") ? steering.perform(std::string(action) + "-cron") : steering.perform(action, true);
}

const CommandEntry pause_entry({
	"pause",
	Section::steer,
	"QUEUE",
	1,
	1,
	"stop the deliveries of a queue or a group, or a cron rule",
	"Stops deliveries until queen resume. Messages are still accepted, and workers can finish those that they have.",
	{{"group", 'g', "GROUP", "pause only this consumer group of a log queue"},
	 {"cron", 0, "KEY", "pause only this cron rule"},
	 dry_run_option,
	 format_option},
	{
		{"Pause a queue", "queen pause mail"},
		{"Pause one consumer group", "queen pause orders --group billing"},
	},
	[](const Arguments &arguments) { return switch_deliveries(arguments, "pause"); },
});

const CommandEntry resume_entry({
	"resume",
	Section::steer,
	"QUEUE",
	1,
	1,
	"let a paused queue, group or cron rule go on",
	"Undoes queen pause. A queue and its groups are paused independently, so give the same arguments.",
	{{"group", 'g', "GROUP", "resume this consumer group of a log queue"},
	 {"cron", 0, "KEY", "resume this cron rule"},
	 dry_run_option,
	 format_option},
	{
		{"Resume a queue", "queen resume mail"},
		{"Resume one consumer group", "queen resume orders --group billing"},
	},
	[](const Arguments &arguments) { return switch_deliveries(arguments, "resume"); },
});

} // namespace

} // namespace queen::cli
