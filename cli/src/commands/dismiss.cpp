/*
 * dismiss.cpp: queen dismiss, which hides a problem that somebody has seen.
 */
#include "commands/steering.h"

namespace queen::cli
{

namespace
{

ExitStatus
dismiss(const Arguments &arguments)
{
	Steering steering(arguments);

	steering.take({"group", "subject"});
	steering.parameters["code"] = arguments.operands[1];
	return steering.perform(arguments.has("restore") ? "restore" : "dismiss");
}

const CommandEntry dismiss_entry({
	"dismiss",
	Section::steer,
	"QUEUE CODE",
	2,
	2,
	"hide a problem until it has a new cause",
	"Hides the queue's problems with this code from queen status, the web UI and the alerts. queen status --format ndjson "
	"shows the codes.",
	{{"group", 'g', "GROUP", "only that of this consumer group"},
	 {"subject", 0, "NAME", "only that of this job type or cron rule"},
	 {"restore", 0, nullptr, "undo the dismissal; queen status --dismissed lists such problems"},
	 dry_run_option,
	 format_option},
	{{"Keep dead letters as they are", "queen dismiss mail unseen_dead_letters"}},
	dismiss,
});

} // namespace

} // namespace queen::cli
