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

/* The steps are those of queen.stat_history. */
constexpr Period periods[] = {{"1h", "1 hour", 1, "minute"},
							  {"1d", "1 day", 15, "15 minutes"},
							  {"1w", "1 week", 60, "hour"},
							  {"90d", "90 days", 1440, "day"}};

/* A chart of a server that has just started leaves out the time before, but keeps so many steps. */
constexpr int fewest_steps = 20;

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

	/* Counts and not rates, so that every period adds up to the same, however much of a step has passed. */
	Samples
	counts(const char *column, const std::vector<Result> &left_out = {}) const
	{
		Samples all = values(column);

		for (const Result &others : left_out)
			for (const Row other : others)
			{
				const std::int64_t offset = std::llround(epoch_of(other["start_at"].view())) - start();

				if (const auto at = static_cast<size_t>(offset / step()); offset >= 0 && at < all.size() && all[at])
					all[at] = std::max(0.0, *all[at] - other[column].number());
			}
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
		const std::string title = fmt::format("{} per {}", noun, period_.step_name);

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
						 "It must be 1h, 1d, 1w or 90d.");
	return *period;
}

void
add_periods(Data &part, Request &request, const Period &period)
{
	for (const Period &choice : periods)
		part["periods"].add({{"label", choice.label},
							 {"url", request.url.with("period", std::string(choice.name))},
							 {"current", &choice == &period}});
}

Result
history_of(Connection &db, const Period &period, const OptionalText &queue, const OptionalText &group,
		   const OptionalText &type)
{
	return db.run(Statement("SELECT * FROM queen.stat_history(tenant => ")
					  .sql(queries::own_tenant)
					  .named("queue", queue)
					  .named("consumer_group", group)
					  .named("type", type)
					  .named("period", period.label)
					  .sql(")"));
}

void
add_charts(Data &part, const Result &steps, const Period &period, const std::vector<Result> &left_out)
{
	const KnownSteps known(steps, period);

	if (known.is_empty)
		return;
	part["rate_chart"] =
		known.rate_chart("Messages", {{"Completed", "completed", Mark::bars, known.counts("completed", left_out)},
									  {"Failed", "failed", Mark::bars, known.counts("failed")},
									  {"Dead", "dead", Mark::bars, known.counts("dead"), true},
									  {"Added", "added", Mark::line, known.counts("added", left_out)}});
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
	const Result steps = history_of(db, period, queue, {}, type == queries::no_type ? "" : type);
	const KnownSteps known(steps, period);

	if (known.is_empty)
		return;
	part["rate_chart"] =
		known.rate_chart("Attempts", {{"Completed", "completed", Mark::bars, known.counts("completed")},
									  {"Failed", "failed", Mark::bars, known.counts("failed")}});
	known.add_time_charts(part);
}

} // namespace queen::cli::ui
