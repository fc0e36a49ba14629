/*
 * type_figures.cpp: what several pages show of job types. See type_figures.h.
 */
#include "ui/type_figures.h"

#include <cmath>
#include <numeric>

#include "output/units.h"
#include "ui/figures.h"

namespace queen::cli::ui
{

namespace
{

constexpr int few_job_causes = 5;
constexpr int most_job_causes = 1000;
constexpr int examined_for_causes = 20'000;

std::int64_t
sum_of(const Series &series)
{
	const auto add = [](double sum, const std::optional<double> &sample) { return sum + sample.value_or(0); };

	return std::llround(std::accumulate(series.samples.begin(), series.samples.end(), 0.0, add));
}

Data
cause_row(Request &request, const CauseSelection &selection, Row row)
{
	const bool is_dead = selection.state == std::string_view("dead");
	const OptionalText cause = row["cause"].optional();
	const std::string type = row["type"].optional().value_or(queries::no_type);
	const auto action = [&](const char *name) {
		return request.action(name, {{"queue", selection.queue},
									 {"state", is_dead ? OptionalText() : selection.state},
									 {"type", type},
									 {"cause", cause}});
	};
	Data data = {
		{"cause", cause},
		{"is_hidden", request.mask.hides_cause(row["cause"].view())},
		{"type", selection.type ? Data() : row["type"]},
		{"count", count_of(row["count"])},
		{"first", time_of(row["first_failed_at"])},
		{"last", time_of(row["last_failed_at"])},
		{"url", cause ? Url("/messages",
							{{"queue", selection.queue}, {"state", selection.state}, {"type", type}, {"cause", cause}})
					  : request.url.with("causes", "all")}};

	if (selection.state != std::string_view(due_states))
		data[is_dead ? "retry" : "run"] = action(is_dead ? "retry-dead" : "run-jobs");
	data[is_dead ? "discard" : "cancel"] = action(is_dead ? "discard-dead" : "cancel-jobs");
	return data;
}

} // namespace

std::vector<Series>
type_series(Row type)
{
	const auto samples = [&](const char *column) {
		Samples all;

		for (const OptionalText &count : type[column].elements())
			all.emplace_back(std::stod(count.value_or("0")));
		return all;
	};

	return {{"Completed", "completed", Mark::bars, samples("completed_by_minute")},
			{"Failed", "failed", Mark::bars, samples("failed_by_minute")}};
}

Data
type_figures(Row type)
{
	const std::string queue = type["queue"].text();
	const std::string name = type["type"].optional().value_or(queries::no_type);
	const std::string_view state = type["state"].view();
	const Url jobs("/messages", {{"queue", queue}, {"type", name}});
	const std::vector<Series> series = type_series(type);
	Data data = {{"name", type["type"].optional().value_or("Jobs without a type")},
				 {"is_plural", type["type"].is_null()},
				 {"url", Url("/type", {{"queue", queue}, {"name", name}})},
				 {"queue", queue},
				 {"queue_url", Url("/queue", {{"name", queue}})},
				 {"jobs_url", jobs},
				 {"trouble", state == "ok" ? "" : state},
				 {"is_failing", state == "failing"},
				 {"has_deaths", type["dead"].integer() > 0},
				 {"since", time_of(type["state_since"])},
				 {"error", type["last_error"]},
				 {"error_at", time_of(type["last_error_at"])},
				 {"bars", Data::html(small_bars_html(series))},
				 {"recent_failures", counted(sum_of(series[1]), "failure")}};

	for (const auto &[column, states] :
		 {std::pair("completed", "completed"), {"failed", failed_states}, {"dead", "dead"}, {"postponed", "scheduled"}})
		data[column] = {{"count", count_of(type[column])}, {"url", jobs.with("state", states)}};
	for (const char *column : {"wait_p50", "wait_p95", "wait_p99", "run_p50", "run_p95", "run_p99"})
		data[column] = type[column].is_null() ? "" : human_duration(type[column].number());
	return data;
}

std::int64_t
add_type_table(Data &part, Connection &db, const queries::TypeSelection &selection)
{
	const Result types = queries::job_types(db, selection);
	const std::int64_t total = types.empty() ? 0 : types[0]["_total"].integer();

	for (const Row type : types)
		part["rows"].add(type_figures(type));
	part["has_rows"] = !types.empty();
	part["is_empty"] = types.empty();
	part["names_queues"] = !selection.queue;
	part["total"] = human_count(total);
	return total;
}

void
add_cause_card(Data &cards, Request &request, const CauseSelection &selection)
{
	const bool wants_all = request.text("causes") == "all";
	const bool is_due = selection.state == std::string_view(due_states);
	const bool is_put_off = selection.state == std::string_view("scheduled");
	const bool is_dead = selection.state == std::string_view("dead");
	Data card;

	request.part(card, [&](Data &part) {
		const Result causes = queries::job_causes(request.db(), selection.queue, selection.state, selection.type,
												  wants_all ? most_job_causes : few_job_causes,
												  wants_all ? INT32_MAX : examined_for_causes);
		std::int64_t total = 0;
		std::int64_t largest = 1;
		bool is_partial = false;

		if (causes.empty() || ((is_due || is_put_off) && causes[0]["count"].is_null()))
			return;
		for (const Row cause : causes)
		{
			total += cause["count"].integer();
			largest = std::max(largest, cause["count"].integer());
			is_partial |= cause["count"].is_null();
		}
		for (const Row cause : causes)
			if (!cause["count"].is_null())
				part["causes"].add(cause_row(request, selection, cause))["share"] =
					share_of(cause["count"].integer(), largest);
		part["total"] = human_count(total) + (is_partial ? "+" : "");
		part["has_causes"] = total > 0;
		part["is_partial"] = is_partial;
		part["count_all"] = request.url.with("causes", "all");
	});
	if (card.empty())
		return;
	card["tone"] = is_dead ? "dead" : "retrying";
	card["noun"] = is_due ? "Due retries" : is_put_off ? "Scheduled retries" : is_dead ? "Dead jobs" : "Retrying jobs";
	/* a job knows only its last failure, so the earliest of them moves with each retry */
	card["hides_first"] = !is_dead;
	card["of_queue"] = request.text("queue") ? "" : selection.queue;
	cards.add(card);
}

} // namespace queen::cli::ui
