/*
 * throughput.cpp: queen throughput, what has happened in each step of a period.
 */
#include <fmt/format.h>

#include <algorithm>

#include "looking/listing.h"
#include "output/terminal.h"
#include "output/units.h"
#include "queries/statistics.h"

namespace queen::cli
{

namespace
{

using namespace std::chrono_literals;

std::int64_t
minutes_of(const Arguments &arguments, const char *option, std::int64_t otherwise)
{
	const std::chrono::milliseconds time = arguments.duration(option, std::chrono::minutes(otherwise));

	if (time % 1min != 0ms || time < 1min || time > 24h)
		throw UsageError(fmt::format("invalid value \"{}\" for option --{}", *arguments.text(option), option),
						 "It must be whole minutes, from 1min to 1d.");
	return time / 1min;
}

/* The shortest round one that gives at most 24 rows. */
std::int64_t
step_for(std::int64_t period)
{
	for (const std::int64_t step : {1, 5, 10, 15, 30})
		if (period <= 24 * step)
			return step;
	return 60;
}

void
print_total(const Result &steps)
{
	const auto sum = [&](const char *column) {
		std::int64_t total = 0;

		for (const Row step : steps)
			total += step[column].integer();
		return total;
	};
	const double seconds = 60.0 * static_cast<double>(sum("minutes"));

	if (seconds == 0)
		return note("Nothing is known of this period. Throughput is recorded by a primary that preloads queen.");
	write_output(fmt::format("\nIn {}: {} added, {} completed ({}/s), {} failed, {} dead\n", human_duration(seconds),
							 human_count(sum("added")), human_count(sum("completed")),
							 human_number(static_cast<double>(sum("completed")) / seconds), human_count(sum("failed")),
							 human_count(sum("dead"))));
}

ExitStatus
throughput(const Arguments &arguments)
{
	const RowFormat format = row_format(arguments);
	const std::int64_t period = minutes_of(arguments, "period", 60);
	const std::int64_t step = minutes_of(arguments, "step", step_for(period));

	if (arguments.has("group") && !arguments.operand(0))
		throw UsageError("option --group needs a queue");

	const auto db = arguments.connect();

	db->require_1_2("throughput");

	const Result steps =
		queries::run_with_right(*db, "admin",
								Statement("SELECT *, to_char(start_at, 'HH24:MI') AS _time FROM queen.throughput(")
									.value_or_null(arguments.operand(0))
									.named("consumer_group", arguments.text("group"))
									.named("period", fmt::format("{} minutes", period))
									.named("step", fmt::format("{} minutes", step))
									.named("until", time_option(*db, arguments, "until"))
									.sql(", tenant => ")
									.sql(queries::own_tenant)
									.sql(")"));

	bool has_begun = format != RowFormat::table;

	RowPrinter(format, {{"_time", Show::whole, Keep::always, "from"},
						{"added"},
						{"delivered"},
						{"completed"},
						{"failed"},
						{"dead"},
						{"backlog"},
						{"oldest_age", Show::seconds, Keep::always, "oldest"}})
		.print(steps,
			   [&](const Row &row) { return has_begun |= !row["added"].is_null() || !row["backlog"].is_null(); });
	if (format == RowFormat::table)
		print_total(steps);
	return ExitStatus::ok;
}

const CommandEntry throughput_entry({
	"throughput",
	Section::look,
	"[QUEUE]",
	0,
	1,
	"show how many messages came and went in the last hour",
	"Prints a row for each step of a period, for one queue or for all together. backlog and oldest are the peaks within "
	"the step. An empty value is unknown, as while the server was down. Up to a day is kept. Needs the reader privilege or "
	"pg_monitor.",
	{{"group", 'g', "GROUP", "only this consumer group of a log"},
	 {"period", 0, "DURATION", "how far back (default 1h)"},
	 {"step", 0, "DURATION", "the length of a step; by default one that gives up to 24 rows"},
	 {"until", 0, "TIME", "when the period ends; 2h means two hours ago"},
	 format_option},
	{{"The last hour of a queue", "queen throughput mail"},
	 {"The last day of all queues, for a spreadsheet", "queen throughput --period 1d --step 10min --format csv"}},
	throughput,
});

} // namespace

} // namespace queen::cli
