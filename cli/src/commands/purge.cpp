/*
 * purge.cpp: queen purge and queen drop.
 */
#include "commands/steering.h"

namespace queen::cli
{

namespace
{

const CommandEntry purge_entry({
	"purge",
	Section::steer,
	"QUEUE",
	1,
	1,
	"delete all messages of a queue",
	"Deletes the messages of a log, or the delayed, ready, running and retrying jobs of a work queue. Options, consumer groups, "
	"dead letters, finished jobs, timers and cron rules stay. To delete only some jobs, use queen cancel.\n\n"
	"The command shows what the queue has, with a sample, and asks; without a terminal, it needs --yes.",
	{dry_run_option, yes_option, format_option},
	{{"See what would be lost", "queen purge mail --dry-run"}, {"Empty a queue", "queen purge mail"}},
	[](const Arguments &arguments) { return Steering(arguments).perform("purge"); },
});

const CommandEntry drop_entry({
	"drop",
	Section::steer,
	"QUEUE",
	1,
	1,
	"delete a queue and all that it has",
	"Deletes a queue with its messages, options, consumer groups, dead letters, finished jobs, timers and cron rules. "
	"Stop its producers and workers first, or they may create it again.\n\n"
	"The command shows what the queue has, with a sample, and asks; without a terminal, it needs --yes.",
	{{"if-exists", 0, nullptr, "succeed if there is no such queue"}, dry_run_option, yes_option, format_option},
	{{"Keep a copy, and drop the queue", "queen export mail >mail.ndjson && queen drop mail"}},
	[](const Arguments &arguments) { return Steering(arguments).perform("drop", arguments.has("if-exists")); },
});

} // namespace

} // namespace queen::cli
