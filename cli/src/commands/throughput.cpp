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
minutes_of(const Arguments &arguments, const char *option, std::int64_t otherwise, std::chrono::days most)
{
	const std::chrono::milliseconds time = arguments.duration(option, std::chrono::minutes(otherwise));

	if (time % 1min != 0ms || time < 1min || time > most)
		throw UsageError(fmt::format("invalid value \"{}\" for option --{}", *arguments.text(option), option),
						 fmt::format("It must be whole minutes, from 1min to {}d.", most.count()));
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

/* queen.stat_history has fixed steps, and what queen.throughput lacks: types, times, and more than a day. */
ExitStatus
print_history(const Arguments &arguments, std::int64_t period)
{
	const RowFormat format = row_format(arguments);

	if (arguments.has("step"))
		throw UsageError("option --step cannot be used with --type, nor with a period of more than a day",
						 "The steps are 15 minutes within a day, an hour within a week, and beyond that a day.");

	const auto db = arguments.connect();
	const Result steps = queries::run_with_right(
		*db, "reader",
		Statement("SELECT *, to_char(start_at, 'YYYY-MM-DD HH24:MI') AS _time "
				  "FROM queen.stat_history($1, consumer_group => $2, type => $3, period => $4, "
				  "until => $5, tenant => $6)",
				  arguments.operand(0), arguments.text("group"), arguments.text("type"),
				  fmt::format("{} minutes", period), time_option(*db, arguments, "until"), queries::own_tenant));

	bool is_any_known = false;

	for (const Row step : steps)
		is_any_known |= !step["completed"].is_null();
	RowPrinter(format, {{"_time", Show::whole, Keep::always, "from"},
						{"added", Show::by_type, Keep::if_used},
						{"completed"},
						{"failed"},
						{"dead"},
						{"backlog", Show::by_type, Keep::if_used},
						{"wait_mean", Show::seconds, Keep::if_used, "wait"},
						{"run_mean", Show::seconds, Keep::if_used, "run"},
						{"run_max", Show::seconds, Keep::if_used, "longest"}})
		.print(steps, [&](const Row &row) { return format != RowFormat::table || !row["completed"].is_null(); });
	if (format == RowFormat::table && !is_any_known)
		note("Nothing is known of this period.");
	return ExitStatus::ok;
}

ExitStatus
throughput(const Arguments &arguments)
{
	const RowFormat format = row_format(arguments);
	const std::int64_t period = minutes_of(arguments, "period", 60, std::chrono::days(1000));
	const std::int64_t step = minutes_of(arguments, "step", step_for(period), std::chrono::days(1));

	for (const char *option : {"group", "type"})
		if (arguments.has(option) && !arguments.operand(0))
			throw UsageError(fmt::format("option --{} needs a queue", option));
	if (arguments.has("type") || std::chrono::minutes(period) > 24h)
		return print_history(arguments, period);

	const auto db = arguments.connect();
	OptionalText until = time_option(*db, arguments, "until");
	/* Like the charts and the types, more than an hour is counted in the quarters of the clock. */
	const bool is_in_quarters = !until && !arguments.has("step") && period > 60;

	if (is_in_quarters)
		until = db->run(Statement("SELECT date_bin('15 min', now(), 'epoch') + '15 min' AS until"))[0]["until"].text();

	const Result steps = queries::run_with_right(
		*db, "reader",
		Statement("SELECT *, to_char(start_at, 'HH24:MI') AS _time "
				  "FROM queen.throughput($1, consumer_group => $2, period => $3, step => $4, until => $5, tenant => $6",
				  arguments.operand(0), arguments.text("group"), fmt::format("{} minutes", period),
				  fmt::format("{} minutes", step), until, queries::own_tenant)
			.sql(is_in_quarters ? Sql(") WHERE start_at <= clock_timestamp()") : Sql(")")));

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
	"the step. An empty value is unknown, as while the server was down. Beyond a day, and for a type, the steps are those of queen.stat_history. Needs the reader privilege or "
	"pg_monitor.",
	{{"group", 'g', "GROUP", "only this consumer group of a log"},
	 {"type", 0, "TYPE", "only the jobs of this type, with their times"},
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
