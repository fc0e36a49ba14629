/*
 * cancel.cpp: queen cancel, for jobs, timers and cron rules.
 */
#include "commands/steering.h"
#include "looking/listing.h"

namespace queen::cli
{

namespace
{

ExitStatus
cancel(const Arguments &arguments)
{
	const std::initializer_list<const char *> filters = {"all",		 "state", "key",	  "containing", "headers",
														 "matching", "error", "priority", "type",		"cause"};
	const bool has_ids = arguments.operands.size() > 1;
	Steering steering(arguments);

	arguments.at_most_one_of({"timer", "cron", "force"});
	if (arguments.has("timer") || arguments.has("cron"))
	{
		if (has_ids)
			throw UsageError("ids cannot be used with --timer or --cron");
		steering.refuse(filters, "with --timer or --cron");
		steering.refuse({"search", "substring"}, "with --timer or --cron");
		steering.take({"timer"});
		steering.take_as("cron", "timer");
		return steering.perform(arguments.has("cron") ? "remove-cron" : "cancel-timer");
	}
	if (has_ids)
	{
		steering.refuse(filters, "with ids");
		steering.refuse({"search", "substring"}, "with ids");
	}
	steering.take(filters);
	steering.take_search();
	steering.take({"force"});
	steering.take_ids();
	if (steering.parameters.size() == (arguments.has("force") ? 2 : 1))
		throw UsageError("nothing is selected",
						 "After the queue, give ids, \"-\" for ids from a pipe, a filter such as --key, or --all.");
	return steering.perform(has_ids ? "cancel-job" : "cancel-jobs", !has_ids);
}

const CommandEntry cancel_entry({
	"cancel",
	Section::steer,
	"QUEUE [ID...]",
	1,
	any_number,
	"cancel jobs, a timer or a cron rule",
	"Cancels the jobs with these ids, or those that match all filters. The id \"-\" stands for the ids on standard input: "
	"one on each line, or the rows of queen ls. A running job is not delivered again, but its worker may still complete it. "
	"A dead job loses its dead letter. Scheduled jobs include timers, and the next job of each cron rule. "
	"Nothing that is cancelled can be brought back.\n\n"
	"With filters or a pipe, the command shows a sample and asks; without a terminal, it needs --yes. "
	"The exit status is 1 if it was too late for a job that was named by its id.",
	{
		{"state", 0, "STATES", "jobs in these states: scheduled, ready, running, retrying, waiting, dead", true},
		{"key", 0, "KEY", "jobs with this key"},
		type_option,
		search_option,
		substring_option,
		{"containing", 0, "JSON", "jobs whose message contains this value"},
		{"headers", 0, "JSON", "jobs whose headers contain this object"},
		{"matching", 0, "JSONPATH", "jobs for whose message this predicate is true"},
		{"error", 0, "TEXT", "jobs whose last error contains this text"},
		cause_option,
		{"priority", 0, "PRIORITY", "jobs of this priority: high, medium or low"},
		{"all", 'a', nullptr, "all jobs that have not finished, dead ones included"},
		{"force", 0, nullptr, "revoke the lease of a running job, so that its worker cannot complete it"},
		{"timer", 0, "KEY", "cancel this timer, in a queue of either kind"},
		{"cron", 0, "KEY", "remove this cron rule"},
		dry_run_option,
		yes_option,
		format_option,
	},
	{
		{"Cancel one job", "queen cancel mail 01a22986-7a10-7c42-8f6e-a3d9e1c24715"},
		{"See how many jobs of a customer would be cancelled", "queen cancel mail --key big-corp --dry-run"},
		{"Cancel the jobs that a list shows", "queen ls mail --state retrying | queen cancel mail -"},
		{"Remove a cron rule", "queen cancel reports --cron nightly"},
	},
	cancel,
});

} // namespace

} // namespace queen::cli
