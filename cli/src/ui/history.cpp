/*
 * history.cpp: the charts of a period. See history.h.
 */
#include "ui/history.h"

#include <fmt/format.h>

#include <algorithm>
#include <cmath>

#include "output/values.h"
#include "queries/job_types.h"
#include "queries/statistics.h"
#include "ui/chart.h"

namespace queen::cli::ui
{

namespace
{

constexpr Period periods[] = {
	{"1h", "1 hour", 1}, {"6h", "6 hours", 5}, {"1d", "1 day", 15}, {"1w", "1 week", 60}, {"90d", "90 days", 1440}};

/* A chart of a server that has just started leaves out the time before, but keeps so many steps. */
constexpr int fewest_steps = 20;

/* Only queen.throughput has these steps. */
bool
is_only_in_memory(const Period &period)
{
	return period.name == "6h";
}

bool
is_beyond_memory(const Period &period)
{
	return period.step_minutes >= 60;
}

/* The steps from about the first that is known. */
class KnownSteps
{
  public:
	KnownSteps(const Result &steps, const Period &period) : steps_(steps), period_(period)
	{
		while (first_ < steps.size() && steps[first_]["completed"].is_null())
			first_++;
		is_empty = first_ == steps.size();
		first_ = std::max(0, std::min(first_, steps.size() - fewest_steps));
	}

	Samples
	values(const char *column) const
	{
		Samples all;

		for (int at = first_; at < steps_.size(); at++)
			all.push_back(steps_[at][column].is_null() ? std::nullopt : std::optional(steps_[at][column].number()));
		return all;
	}

	/* In long steps they are counts: a nightly job has no rate per minute to speak of. */
	Samples
	rates(const char *column, const std::vector<Result> &left_out = {}) const
	{
		Samples all = values(column);

		for (const Result &others : left_out)
			for (const Row other : others)
			{
				const std::int64_t offset = std::llround(epoch_of(other["start_at"].view())) - start();

				if (const auto at = static_cast<size_t>(offset / step()); offset >= 0 && at < all.size() && all[at])
					all[at] = std::max(0.0, *all[at] - other[column].number());
			}
		for (int at = 0; at < std::ssize(all) && !is_beyond_memory(period_); at++)
			if (const double minutes = steps_[first_ + at]["minutes"].number(); all[at])
				all[at] = minutes > 0 ? std::optional(*all[at] / minutes) : std::nullopt;
		return all;
	}

	Data
	chart(Chart drawn) const
	{
		drawn.start = start();
		drawn.step = step();
		return Data::html(chart_html(drawn));
	}

	Data
	rate_chart(const char *noun, std::vector<Series> series) const
	{
		const std::string title = fmt::format("{} per {}", noun,
											  period_.step_minutes < 60	   ? "minute"
											  : period_.step_minutes == 60 ? "hour"
																		   : "day");

		return chart({.title = title.c_str(), .series = std::move(series), .is_growing = true});
	}

	void
	add_time_charts(Data &part) const
	{
		const Samples waits = values("wait_mean");

		if (std::ranges::none_of(waits, [](const auto &wait) { return wait.has_value(); }))
			return;
		part["run_chart"] = chart({.title = "Running time",
								   .series = {{"Mean", "running", Mark::bars, values("run_mean")},
											  {"Longest", "added", Mark::line, values("run_max")}},
								   .is_duration = true,
								   .is_sparse = true});
		part["wait_chart"] = chart({.title = "Mean waiting time",
									.series = {{"Mean", "ready", Mark::bars, waits}},
									.is_duration = true,
									.is_sparse = true});
	}

	bool is_empty;

  private:
	std::int64_t
	start() const
	{
		return std::llround(epoch_of(steps_[first_]["start_at"].view()));
	}

	std::int64_t
	step() const
	{
		return std::int64_t{60} * period_.step_minutes;
	}

	const Result &steps_;
	const Period &period_;
	int first_ = 0;
};

} // namespace

const Period &
chosen_period(const Request &request)
{
	const std::string name = request.text("period").value_or("1h");
	const Period *period = std::ranges::find(periods, name, &Period::name);

	if (period == std::end(periods))
		throw UsageError(fmt::format("invalid value \"{}\" for parameter \"period\"", name),
						 "It must be 1h, 6h, 1d, 1w or 90d.");
	return *period;
}

void
add_periods(Data &part, Request &request, const Period &period)
{
	for (const Period &choice : periods)
		if (&choice == &period || !is_only_in_memory(choice))
			part["periods"].add({{"label", choice.label},
								 {"url", request.url.with("period", std::string(choice.name))},
								 {"current", &choice == &period}});
}

Result
history_of(Connection &db, const Period &period, const OptionalText &queue, const OptionalText &group)
{
	const auto call = [&](Sql function) {
		return Statement(function)
			.sql("(tenant => ")
			.sql(queries::own_tenant)
			.named("queue", queue)
			.named("consumer_group", group)
			.named("period", period.label);
	};
	const Statement stored = call("queen.stat_history").sql(")");
	const Statement recent =
		call("queen.throughput").named("step", fmt::format("{} minutes", period.step_minutes)).sql(")");

	if (is_beyond_memory(period))
		return db.run(Statement("SELECT * FROM ").append(stored));
	if (is_only_in_memory(period))
		return db.run(Statement("SELECT *, NULL AS wait_mean, NULL AS run_mean, NULL AS run_max FROM ").append(recent));

	/* Memory has the minute under way, and the table has what was before a crash. */
	Statement both("SELECT start_at, wait_mean, run_mean, run_max");

	for (const Sql column : {Sql("added"), Sql("completed"), Sql("failed"), Sql("dead"), Sql("backlog"),
							 Sql("oldest_age"), Sql("minutes")})
		both.sql(", CASE WHEN t.added IS NULL THEN h.")
			.sql(column)
			.sql(" ELSE t.")
			.sql(column)
			.sql(" END AS ")
			.sql(column);
	return db.run(
		both.sql(" FROM ").append(recent).sql(" t LEFT JOIN ").append(stored).sql(" h USING (start_at) ORDER BY 1"));
}

void
add_charts(Data &part, const Result &steps, const Period &period, const std::vector<Result> &left_out)
{
	const KnownSteps known(steps, period);

	if (known.is_empty)
		return;
	part["rate_chart"] =
		known.rate_chart("Messages", {{"Completed", "completed", Mark::bars, known.rates("completed", left_out)},
									  {"Failed", "failed", Mark::bars, known.rates("failed")},
									  {"Dead", "dead", Mark::bars, known.rates("dead"), true},
									  {"Added", "added", Mark::line, known.rates("added", left_out)}});
	part["backlog_chart"] =
		known.chart({.title = "Backlog", .series = {{"Waiting", "backlog", Mark::area, known.values("backlog")}}});
	part["age_chart"] = known.chart({.title = "Age of the oldest ready message",
									 .series = {{"Age", "age", Mark::area, known.values("oldest_age")}},
									 .is_duration = true});
	known.add_time_charts(part);
}

void
add_type_charts(Data &part, Connection &db, const Period &period, const std::string &queue, const std::string &type)
{
	if (is_only_in_memory(period))
		throw UsageError("a job type has no history of 6 hours", "Choose 1h, 1d, 1w or 90d.");

	const Result steps = db.run(Statement("SELECT * FROM queen.stat_history(")
									.value(queue)
									.named("type", type == queries::no_type ? "" : type)
									.named("period", period.label)
									.sql(")"));
	const KnownSteps known(steps, period);

	if (known.is_empty)
		return;
	part["rate_chart"] = known.rate_chart("Attempts", {{"Completed", "completed", Mark::bars, known.rates("completed")},
													   {"Failed", "failed", Mark::bars, known.rates("failed")}});
	known.add_time_charts(part);
}

} // namespace queen::cli::ui
