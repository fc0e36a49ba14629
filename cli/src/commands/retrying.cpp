/*
 * retrying.cpp: queen retrying, which groups the jobs that wait for a retry, and lists, runs or cancels a group.
 */
#include "commands/steering.h"
#include "looking/listing.h"
#include "output/terminal.h"

namespace queen::cli
{

namespace
{

using namespace queries;

void
show_retry_causes(Steering &steering, const Arguments &arguments)
{
	const OptionalText queue = arguments.operand(0);
	const OptionalText cause = arguments.text("cause");
	const std::int64_t limit = cause ? INT32_MAX : std::min<std::int64_t>(limit_of(arguments), INT32_MAX);
	Connection &db = steering.connection();
	RowPrinter printer(steering.format, {{queue ? "" : "queue", Show::whole},
										 {"type", Show::whole, Keep::if_used},
										 {"count"},
										 {"first_failed_at", Show::age, Keep::if_room, "first"},
										 {"last_failed_at", Show::age, Keep::always, "last"},
										 {"next_run_at", Show::age, Keep::if_room, "next"},
										 {"_cause", Show::whole, Keep::always, "cause"}});

	for (const QueueName &name : queue_names(db, queue))
		try
		{
			if (name.is_log && queue)
				throw UsageError("queue \"" + *queue + "\" is a log queue",
								 "\"queen show QUEUE\" lists the partitions that wait for a retry.");
			if (name.is_log)
				continue;

			const Result causes = job_causes(db, name.name, retried_states, arguments.text("type"), limit, INT32_MAX);
			std::vector<Row> rows;

			for (const Row row : causes)
				if (!cause || row["cause"].optional() == cause)
					rows.push_back(row);
			printer.gather(causes, rows);
		}
		catch (const Error &error)
		{
			/* it has just been dropped */
			if (queue || error.sqlstate != "42704")
				throw;
		}
	printer.flush();
	if (printer.count == 0)
		note("No retrying jobs were found.");
}

ExitStatus
retrying(const Arguments &arguments)
{
	Steering steering(arguments);

	arguments.at_most_one_of({"list", "run", "cancel"});
	steering.take({"type", "cause"});
	if (!arguments.has("run"))
		steering.refuse({"delay"}, "without --run");
	if (arguments.has("run") || arguments.has("cancel"))
	{
		if (arguments.operands.empty())
			throw UsageError("a queue is needed to run or cancel jobs");
		if (!arguments.has("type") && !arguments.has("cause") && !arguments.has("all"))
			throw UsageError("no jobs are selected", "Give --type, --cause or --all.");
		steering.refuse({"limit"}, "with --run or --cancel");
	}
	else
		steering.refuse({"dry-run", "yes"}, "without --run or --cancel");

	/* only a cause tells a retry that is due from a job that has never failed */
	steering.parameters.try_emplace("cause", any_cause);
	if (arguments.has("run") || arguments.has("cancel"))
	{
		steering.take({"delay"});
		steering.parameters["state"] = arguments.has("run") ? "scheduled, retrying" : retried_states;
		return steering.perform(arguments.has("run") ? "run-jobs" : "cancel-jobs", true);
	}
	if (arguments.has("list"))
	{
		MessageSelection selection = {.type = arguments.text("type"), .cause = steering.parameters["cause"]};

		selection.add_states(retried_states);
		print_messages(steering.connection(), arguments, arguments.operand(0), selection, arguments.operands.empty());
	}
	else
		show_retry_causes(steering, arguments);
	return ExitStatus::ok;
}

const CommandEntry retrying_entry({
	"retrying",
	Section::steer,
	"[QUEUE]",
	0,
	1,
	"show retrying jobs by type and cause; run or cancel them",
	"Counts the jobs that have failed and will be tried again, by their type and the cause of their last error, in a work "
	"queue or in all. This includes retries that were given a later time, or are already due or running.\n\n"
	"--run and --cancel need a filter or --all. They show a sample and ask; without a terminal, they need --yes.",
	{
		{"list", 0, nullptr, "print the jobs instead of their causes"},
		{"run", 0, nullptr, "retry them now"},
		{"cancel", 0, nullptr, "cancel them for good"},
		type_option,
		cause_option,
		{"all", 'a', nullptr, "all of them; in a list, on a terminal too"},
		{"limit", 'n', "N", "at most so many jobs, or causes of each queue"},
		{"delay", 0, "INTERVAL", "with --run: after this time, such as 10min"},
		dry_run_option,
		yes_option,
		format_option,
	},
	{
		{"Show why jobs are failing, in all queues", "queen retrying"},
		{"The bug is fixed: do not wait for the next retry", "queen retrying default --type InvoiceJob --run"},
		{"Give up on one cause", "queen retrying default --cause 'timeout after ? ms' --cancel"},
	},
	retrying,
});

} // namespace

} // namespace queen::cli
