/*
 * run.cpp: queen run, which makes jobs, timers, cron rules and the retries of events due.
 */
#include "commands/steering.h"
#include "looking/listing.h"

namespace queen::cli
{

namespace
{

ExitStatus
make_due(const Arguments &arguments)
{
	const bool has_ids = arguments.operands.size() > 1;
	Steering steering(arguments);

	arguments.at_most_one_of({"timer", "cron", "message", "merge"});
	if (arguments.has("blocked"))
	{
		if (has_ids)
			throw UsageError("ids cannot be used with --blocked");
		steering.refuse({"timer", "cron", "message", "merge", "priority", "delay", "state", "type", "key", "error",
						 "cause", "search", "substring"},
						"with --blocked");
		steering.parameters["group"] = "default";
		steering.take({"group", "partition"});
		return steering.perform("retry-blocked", true);
	}
	steering.refuse({"group", "partition"}, "without --blocked");
	if (arguments.has("state"))
	{
		if (has_ids)
			throw UsageError("ids cannot be used with --state");
		steering.refuse({"timer", "cron", "message", "merge", "priority"}, "with --state");
		steering.take({"state", "type", "key", "error", "cause", "delay"});
		steering.take_search();
		return steering.perform("run-jobs", true);
	}
	steering.refuse({"type", "key", "error", "cause", "search", "substring"},
					"without --state scheduled or --state retrying");
	if (has_ids == (arguments.has("timer") || arguments.has("cron")))
		throw UsageError(
			has_ids ? "ids cannot be used with --timer or --cron" : "nothing is selected",
			"After the queue, give either ids, \"-\" for ids from a pipe, --state, --blocked, --timer or --cron.");
	if (!has_ids)
	{
		steering.refuse({"delay", "priority"}, "with --timer or --cron");
		steering.take({"timer"});
		steering.take_as("cron", "timer");
		return steering.perform(arguments.has("cron") ? "run-cron" : "run-timer");
	}
	steering.take({"delay", "priority", "message", "merge"});
	steering.take_ids();
	return steering.perform(arguments.has("message") || arguments.has("merge") ? "correct" : "run-job");
}

const CommandEntry run_entry({
	"run",
	Section::steer,
	"QUEUE [ID...]",
	1,
	any_number,
	"run jobs now or later, or correct one",
	"Makes scheduled, retrying or dead jobs ready, now or after a delay. They keep their ids, and dead ones get fresh attempts. "
	"A pause or a limit still holds them back. The id \"-\" stands for the ids on standard input: one on each line, or the rows of queen ls.\n\n"
	"For a job that is waiting for other jobs, a signal or the end of a sleep, it ends that wait as timed out, and asks first.\n\n"
	"With --state, it takes the jobs that match all filters, shows a sample and asks; without a terminal, it needs --yes.\n\n"
	"With --blocked, a consumer group of a log retries its failing messages now, in order.\n\n"
	"In a work queue, --cron runs the rule's next job instead of at its time. In a log queue, it sends the rule's message once more.\n\n"
	"The exit status is 1 if a job is running or has finished.",
	{
		{"delay", 0, "INTERVAL", "run them after this time, such as 10min"},
		{"message", 'm', "JSON", "replace the job's message"},
		{"merge", 0, "JSON", "replace or add these fields of the job's message, or keyword arguments"},
		{"priority", 0, "PRIORITY", "change the priority: high, medium or low"},
		{"timer", 0, "KEY", "deliver this timer now, in a queue of either kind"},
		{"cron", 0, "KEY", "run this cron rule now"},
		{"blocked", 0, nullptr, "in a log queue, end the retry delays of a group's partitions"},
		{"group", 'g', "GROUP", "that group, if not \"default\""},
		{"partition", 0, "PARTITION", "only this partition"},
		{"state", 0, "STATE", "in place of ids, the jobs that are scheduled or retrying"},
		type_option,
		{"key", 0, "KEY", "jobs with this key"},
		search_option,
		substring_option,
		{"error", 0, "TEXT", "jobs whose last error contains this text"},
		cause_option,
		dry_run_option,
		yes_option,
		format_option,
	},
	{
		{"Run a scheduled job now", "queen run mail 01a22986-7a10-7c43-b7a5-0c48f6d34716"},
		{"Retry it in ten minutes", "queen run mail 01a22986-7a10-7c43-b7a5-0c48f6d34716 --delay 10min"},
		{"Correct a dead job and retry it",
		 "queen run mail 01a22986-7a08-7e10-a41c-97b2d05e4711 --merge '{\"to\": \"ann@example.com\"}'"},
		{"Stop waiting for the retries", "queen run mail --state retrying --type ReceiptJob"},
		{"The same for a group's events", "queen run orders --blocked --group billing"},
	},
	make_due,
});

} // namespace

} // namespace queen::cli
