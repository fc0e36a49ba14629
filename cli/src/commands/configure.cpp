/*
 * configure.cpp: queen configure, which shows and sets a queue's options, and creates queues.
 */
#include "commands/steering.h"

namespace queen::cli
{

namespace
{

void
show_options(Steering &steering)
{
	const std::string &queue = steering.parameters["queue"];
	const Result options =
		steering.connection().run("SELECT key AS option, value, value #>> '{}' AS _value, source "
								  "FROM queen.describe_queues($1) q, queen.list_options(q.queue) o (key) ORDER BY key",
								  queue);

	if (options.empty())
		throw Error("queue \"" + queue + "\" does not exist, or this role may not see it",
					"Add --create work or --create log to create it.");
	print_rows(steering.format, options,
			   {{"option", Show::whole},
				{"_value", Show::whole, Keep::always, "value"},
				{"source", Show::whole, Keep::always, "chosen by"}});
}

ExitStatus
configure(const Arguments &arguments)
{
	Steering steering(arguments);

	for (size_t i = 1; i < arguments.operands.size(); i++)
		steering.parameters["options"] += arguments.operands[i] + "\n";
	if (arguments.has("create"))
	{
		steering.parameters["kind"] = arguments.choice("create", {"work", "log"});
		return steering.perform("create-queue");
	}
	if (arguments.operands.size() > 1)
		return steering.perform("configure");
	steering.refuse({"dry-run", "yes"}, "without an option to set");
	needing_right("consumer", [&] { show_options(steering); });
	return ExitStatus::ok;
}

const CommandEntry configure_entry({
	"configure",
	Section::steer,
	"QUEUE [OPTION=VALUE...]",
	1,
	any_number,
	"create a queue, or show or set its options",
	"Shows the options of a queue and who chose them, or sets them all at once. A duration is written as in 30s, 10min or \"7 days\". "
	"The value \"default\" restores an option.\n\n"
	"With --create, a missing queue is created first. A work queue gives each job to one worker. A log queue gives all "
	"messages to each consumer group, in the order of their partition.\n\n"
	"The command asks before it shortens the time for which messages are kept; without a terminal, that needs --yes.",
	{{"create", 0, "KIND", "create the queue unless it exists: work or log"},
	 dry_run_option,
	 yes_option,
	 format_option},
	{
		{"Create a queue for jobs, which keeps their history", "queen configure mail --create work keep_finished=1d"},
		{"Show its options", "queen configure mail"},
		{"Set two of them", "queen configure mail max_in_flight=20 max_delivery_attempts=10"},
		{"Restore one", "queen configure mail max_in_flight=default"},
	},
	configure,
});

} // namespace

} // namespace queen::cli
