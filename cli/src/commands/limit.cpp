/*
 * limit.cpp: queen limit, which shows and sets the limits of single keys.
 */
#include "commands/steering.h"
#include "output/terminal.h"

namespace queen::cli
{

namespace
{

constexpr int page_size = 1000;

void
show_limits(Steering &steering, const OptionalText &key)
{
	RowPrinter printer(
		steering.format,
		{{"key", Show::whole}, {"max_in_flight"}, {"rate_limit"}, {"rate_interval"}, {"changed_at", Show::age}});
	OptionalText after;

	do
	{
		const Result page = steering.connection().run(
			"SELECT key, options -> 'max_in_flight_per_key' AS max_in_flight, "
			"options -> 'rate_limit_per_key' AS rate_limit, "
			"(options ->> 'rate_interval_per_key')::interval AS rate_interval, changed_at, "
			"resume_after AS _after FROM queen.list_key_limits($1, key => $2, after => $3, max_rows => $4)",
			steering.parameters["queue"], key, after, page_size);

		printer.print(page);
		after = page.size() == page_size ? page[page_size - 1]["_after"].optional() : std::nullopt;
	} while (after);
	if (printer.count == 0)
		note(key ? "This key has the queue's limits." : "All keys have the queue's limits.");
}

ExitStatus
limit(const Arguments &arguments)
{
	const OptionalText key = arguments.operand(1);
	Steering steering(arguments);

	steering.take_as("max-in-flight", "max_in_flight");
	steering.take_as("rate-limit", "rate_limit");
	steering.take_as("rate-interval", "rate_interval");
	if (arguments.has("reset"))
	{
		steering.refuse({"max-in-flight", "rate-limit", "rate-interval"}, "with --reset");
		steering.parameters.insert(
			{{"max_in_flight", "default"}, {"rate_limit", "default"}, {"rate_interval", "default"}});
	}
	if (steering.parameters.size() == 1)
	{
		steering.refuse({"dry-run"}, "without a limit to set");
		needing_right("reader", [&] { show_limits(steering, key); });
		return ExitStatus::ok;
	}
	if (key.value_or("").empty())
		throw UsageError("a key is needed", "queen configure sets the limits of the whole queue.");
	steering.parameters["key"] = *key;
	return steering.perform("limit");
}

const CommandEntry limit_entry({
	"limit",
	Section::steer,
	"QUEUE [KEY]",
	1,
	2,
	"show or set the limits of one key",
	"Gives one key of a work queue, such as a customer, limits of its own in place of the queue's options "
	"max_in_flight_per_key, rate_limit_per_key and rate_interval_per_key. The value \"off\" lifts a limit, and \"default\" "
	"restores the queue's. The limits of the whole queue still apply. Any key is accepted, so check its spelling.\n\n"
	"Without a limit to set, the command lists the keys that have their own.",
	{
		{"max-in-flight", 0, "N", "jobs that may run at once; 0 holds the key's jobs"},
		{"rate-limit", 0, "N", "jobs that may start within the interval"},
		{"rate-interval", 0, "INTERVAL", "the interval of --rate-limit"},
		{"reset", 0, nullptr, "give the key the queue's limits again"},
		dry_run_option,
		format_option,
	},
	{
		{"Let a customer run ten jobs at once", "queen limit mail big-corp --max-in-flight 10"},
		{"Allow it 100 jobs a minute", "queen limit mail big-corp --rate-limit 100 --rate-interval 1min"},
		{"List the keys with limits of their own", "queen limit mail"},
	},
	limit,
});

} // namespace

} // namespace queen::cli
