/*
 * figures.cpp: the figures, tables and charts that several pages show. See figures.h.
 */
#include "ui/figures.h"

#include <algorithm>
#include <cmath>
#include <set>

#include "output/units.h"
#include "output/values.h"
#include "ui/chart.h"
#include "ui/sessions.h"
#include "ui/type_figures.h"

namespace queen::cli::ui
{

namespace
{

constexpr int few_findings = 4;
constexpr int few_troubled_types = 5;
constexpr int most_findings = 500;

/* A chart of a server that has just started leaves out the time before, but keeps so many steps. */
constexpr int fewest_steps = 20;

/* Where a problem of a queue is looked into; others lead to the queue's page. */
struct Remedy
{
	std::string_view code;
	const char *label;
	const char *page;
	const char *ending;
	const char *advice = nullptr; /* in place of a hint that names the SQL for what that page shows */
};

constexpr Remedy remedies[] = {
	{"no_consumer", "Workers", "/queue", "#workers"},
	{"stalled", "Workers", "/queue", "#workers", "Its workers are stuck, or every attempt fails. See what they hold."},
	{"handler_blocked", "Handler", "/queue", "#workers"},
	{"handler_differs", "Handler", "/queue", "#workers"},
	{"lapsed_messages", "Workers", "/queue", "#workers"},
	{"old_backlog", "Backlog", "/queue", "#charts"},
	{"unused_group", "Groups", "/queue", "#groups"},
	{"at_limit", "Limits", "/queue", "#limits", "More workers will not help. Raise the limit if it is too low."},
	{"paused", "Queue", "/queue", "", "Resume it when the reason for the pause is gone."},
	{"blocked_partitions", "Partitions", "/queue", "#blocked",
	 "Fix the cause of the error and retry the group, or skip the message."},
	{"expired_jobs", "Options", "/queue", "#options"},
	{"new_dead_letters", "Causes", "/dead", "", "Fix the cause, then retry them."},
	{"many_dead_letters", "Causes", "/dead", "", "Retry or discard them."},
	{"failing_jobs", "Jobs", "/messages", "&state=failed", "Fix the cause, then run or retry the jobs."},
	{"retrying_jobs", "Jobs", "/messages", "&state=failed", "Fix the cause, then run or retry the jobs."},
	{"postponed_jobs", "Jobs", "/messages", "&state=scheduled", "See what the jobs wait for."},
	{"needs_dead_job", "Jobs", "/messages", "&state=waiting", "Retry the dead job, or cancel the one that waits."},
	{"late_timers", "Schedules", "/schedules", ""},
	{"failing_timers", "Schedules", "/schedules", "", "Look at their last errors."},
};

constexpr std::string_view cluster_codes[] = {"node_away",	"node_refused",	  "map_incomplete",
											  "move_stuck", "outbox_failing", "outbox_slow"};

bool
is_denied(const Error &error)
{
	return error.sqlstate == "42501";
}

/* source yields queue, kind, paused, ready, in_flight, scheduled, running, retrying, dead, messages, age and collected_at. */
Result
queues_from(Connection &db, const Statement &source, const queries::QueueSelection &selection)
{
	Statement statement(
		"SELECT *, age AS oldest_ready_age, queue AS resume_after, NULL AS consumers, NULL AS blocked, "
		"NULL AS partitions, NULL AS consumer_groups, NULL AS added_rate, NULL AS completed_rate, NULL AS failed_rate FROM (");

	statement.append(source)
		.sql(") q WHERE strpos(lower(queue), lower(")
		.value(selection.search.value_or(""))
		.sql(")) > 0");
	if (selection.queue)
		statement.sql(" AND queue = ").value(*selection.queue);
	if (selection.after)
		statement.sql(" AND queue COLLATE \"C\" > ").value(*selection.after);
	return db.run(statement.sql(" ORDER BY queue COLLATE \"C\" LIMIT ").value(selection.max_rows));
}

Result
described_queues(Connection &db, const queries::QueueSelection &selection)
{
	try
	{
		return queues_from(db, Statement("SELECT *, NULL AS age FROM queen.describe_queues()"), selection);
	}
	catch (Error &error)
	{
		if (is_denied(error))
			error.hint =
				"Seeing queues needs the reader right (queen.grant_reader), the consumer or admin right, or pg_monitor.";
		throw;
	}
}

/* In version 1.1, pg_monitor has the figures of the last collection, and an admin has the names. */
Result
queues_of_1_1(Connection &db, const queries::QueueSelection &selection)
{
	try
	{
		Statement sums(
			"SELECT queue, kind, bool_or(paused) AS paused, sum(ready) AS ready, sum(in_flight) AS in_flight, "
			"NULL AS scheduled, NULL AS running, NULL AS retrying, sum(dead) AS dead, sum(messages) AS messages, "
			"max(oldest_ready_age) AS age, max(collected_at) AS collected_at "
			"FROM queen.pg_stat_queen_queues WHERE tenant = ");
		Result rows = queues_from(db, sums.sql(queries::own_tenant).sql(" GROUP BY queue, kind"), selection);

		if (!rows.empty() ||
			!db.run("SELECT has_function_privilege('queen.list_queues()', 'EXECUTE')").value().boolean())
			return rows;
	}
	catch (const Error &error)
	{
		if (!is_denied(error))
			throw;
	}
	return queues_from(
		db,
		Statement(
			"SELECT queue, kind, NULL AS paused, NULL AS ready, NULL AS in_flight, NULL AS scheduled, NULL AS running, "
			"NULL AS retrying, NULL AS dead, NULL AS messages, NULL AS age, NULL AS collected_at FROM queen.list_queues()"),
		selection);
}

std::optional<double>
sample_of(const Cell &cell, double divisor = 1)
{
	return cell.is_null() || divisor <= 0 ? std::nullopt : std::optional(cell.number() / divisor);
}

/* What was added to each queue in the whole minutes of the last hour. */
std::vector<Samples>
recent_additions(Connection &db, const std::vector<std::string> &names)
{
	std::vector<Samples> all(names.size());

	for (const Row row :
		 db.run(Statement("SELECT q.n, t.added FROM unnest(")
					.array(names)
					.sql("::text[]) WITH ORDINALITY q (name, n), queen.throughput(q.name, until => "
						 "date_trunc('minute', now())) t WHERE t.added IS NOT NULL ORDER BY q.n, t.start_at")))
		all[row["n"].integer() - 1].push_back(row["added"].number());
	return all;
}

void
add_remedy(Data &finding, Request &request, Row problem)
{
	const std::string queue = problem["queue"].text();
	const Remedy *known = std::ranges::find(remedies, problem["code"].view(), &Remedy::code);
	const Remedy remedy = known != std::end(remedies) ? *known : Remedy{"", "Queue", "/queue", ""};
	const Url url(remedy.page, {{remedy.page == std::string_view("/queue") ? "name" : "queue", queue}});

	/* the advice for workers does not suit a handler, nor that for dead jobs a log */
	if (remedy.advice != nullptr && problem["hint"].view().find(" its handler ") == std::string_view::npos &&
		problem["hint"].view().find(" with queen.seek") == std::string_view::npos)
		finding["advice"] = remedy.advice;

	/* A group may be stopped by its own pause, by its queue's, or by both. The queue's page shows which. */
	if (remedy.code == "paused" && problem["consumer_group"].is_null())
		finding["resume"] = request.action("resume", {{"queue", queue}});
	if (url.path != request.url.path || *remedy.ending != '\0')
		finding["remedy"] = {{"label", remedy.label}, {"url", url.text() + remedy.ending}};
}

/* Returns the queue and code of a problem for each type that was added. */
std::multiset<Url::Parameter>
add_troubled_types(Data &part, Connection &db, const OptionalText &queue)
{
	if (db.is_before_1_3())
		return {};

	const Result types =
		queries::job_types(db, {.queue = queue, .only_troubled = true, .max_rows = few_troubled_types});
	std::multiset<Url::Parameter> told;

	for (const Row type : types)
	{
		part[type["state"].text() + "_types"].add(type_figures(type));
		told.emplace(type["queue"].text(), type["state"].text() + "_jobs");
	}
	if (const std::int64_t more = types.empty() ? 0 : types[0]["_total"].integer() - types.size(); more > 0)
		part["more_types"] = {{"count", counted(more, "more type is", "more types are")},
							  {"url", Url("/types", {{"queue", queue}})}};
	return told;
}

} // namespace

Data
count_of(const Cell &count)
{
	return count.is_null() ? Data() : Data(human_count(count.integer()));
}

Data
rate_of(const Cell &per_second, double less)
{
	const double per_minute = std::max(0.0, std::round((per_second.number() - less) * 6000) / 100);

	return per_second.is_null() ? Data() : Data(human_number(per_minute < 1 ? per_minute : std::round(per_minute)));
}

Data
age_of(const Cell &seconds)
{
	return seconds.number() > 0 ? Data(human_duration(seconds.number())) : Data();
}

Data
workers_of(const Cell &count)
{
	return count.is_null() ? Data() : Data(counted(count.integer(), "worker"));
}

std::string
duration_of(const Cell &interval)
{
	return interval.is_null() ? "" : human_duration(std::max(0.0, seconds_of(interval.view())));
}

Data
share_of(std::int64_t count, std::int64_t largest)
{
	return count == 0 ? 0 : std::max<std::int64_t>(2, count * 100 / largest);
}

Data
time_of(const Cell &time)
{
	return time.is_null() ? Data() : Data{{"iso", iso_time(time.view())}, {"text", short_time(time.view())}};
}

bool
is_outdated(const Request &request, const Cell &collected_at)
{
	return !collected_at.is_null() && epoch_of(collected_at.view()) < request.session->last_change;
}

Queues
find_queues(Connection &db, const queries::QueueSelection &selection)
{
	try
	{
		db.require_1_2("showing all figures");

		Result rows = queries::queue_stats(db, selection);

		/* A role may manage some queues and only consume from others. */
		if (!rows.empty() || !selection.queue)
			return {rows};
		return {described_queues(db, selection), Error("the role does not manage this queue")};
	}
	catch (const Error &error)
	{
		if (db.is_before_1_2())
			return {queues_of_1_1(db, selection), error};
		if (!is_denied(error))
			throw;
		return {described_queues(db, selection), error};
	}
}

Data
queue_figures(Row queue)
{
	const std::string name = queue["queue"].text();
	const bool is_log = queue["kind"].view() == "log";
	const Url messages("/messages", {{"queue", name}});
	const auto counter = [&](const char *column, const Url &url) -> Data {
		return {{"count", count_of(queue[column])},
				{"label", column == std::string_view("in_flight") ? "in flight" : column},
				{"url", url},
				{"is_zero", queue[column].integer() == 0}};
	};
	const auto in_state = [&](const char *column, const char *state) {
		return counter(column, is_log ? messages : messages.with("state", state));
	};
	const Url schedules("/schedules", {{"queue", name}});
	const bool has_backlog = queue["ready"].integer() > 0;

	return {{"name", name},
			{"page_url", Url("/queue", {{"name", name}})},
			{"schedules_url", schedules},
			{"kind", queue["kind"]},
			{"is_log", is_log},
			{"is_paused", queue["paused"].boolean()},
			{"is_blocked", queue["blocked"].integer() > 0},
			{"is_unattended", has_backlog && queue["consumers"].view() == "0"},
			{"ready", in_state("ready", "ready")},
			{"running", in_state(queue["running"].is_null() ? "in_flight" : "running", "running")},
			{"scheduled", is_log ? counter("scheduled", schedules) : in_state("scheduled", "scheduled")},
			{"retrying", in_state("retrying", "retrying")},
			{"dead", counter("dead", Url("/dead", {{"queue", name}}))},
			{"oldest", age_of(queue["oldest_ready_age"])},
			{"workers", count_of(queue["consumers"])},
			{"workers_text", workers_of(queue["consumers"])},
			{"added_rate", rate_of(queue["added_rate"])},
			{"completed_rate", rate_of(queue["completed_rate"])},
			{"failed_rate", rate_of(queue["failed_rate"])},
			{"collected", time_of(queue["collected_at"])}};
}

bool
may_have_waiting(Row queue)
{
	return queue["kind"].view() == "work" &&
		   queue["messages"].integer() > queue["ready"].integer() + queue["in_flight"].integer();
}

Data
waiting_counter(const OptionalText &queue, std::int64_t count)
{
	return {{"count", human_count(count)},
			{"label", "waiting"},
			{"url", Url("/messages", {{"queue", queue}, {"state", "waiting"}})},
			{"is_zero", count == 0}};
}

Data
queue_table(Request &request, const Queues &queues, int max_rows, bool (*is_left_out)(Row))
{
	std::vector<Row> rows;
	std::vector<std::string> names;
	Data table;

	for (const Row row : queues.rows)
		if (std::ssize(rows) < max_rows && (is_left_out == nullptr || !is_left_out(row)))
			names.push_back(rows.emplace_back(row)["queue"].text());

	std::vector<Samples> additions(names.size());
	std::map<std::string, std::int64_t> waiting;
	Data ignored;

	if (!queues.handicap && std::ranges::any_of(rows, may_have_waiting))
		waiting = queries::waiting_jobs(request.db());
	table["has_waiting"] = !waiting.empty();

	/* This fails if one of the queues has just been dropped; the table then has no sparklines. */
	if (!queues.handicap)
		request.part(ignored, [&](Data &) { additions = recent_additions(request.db(), names); });
	for (size_t at = 0; at < names.size(); at++)
	{
		Data &row = table["rows"].add(queue_figures(rows[at]));

		row["sparkline"] = Data::html(sparkline_html(additions[at]));
		if (rows[at]["kind"].view() == "work")
			row["waiting"] = waiting_counter(names[at], waiting[names[at]]);
	}
	table["has_rows"] = !names.empty();
	table["has_stats"] = !queues.handicap;
	return table;
}

std::int64_t
add_findings(Data &part, Request &request, const OptionalText &queue)
{
	const bool wants_all = request.text("problems") == "all";
	const std::multiset<Url::Parameter> told = add_troubled_types(part, request.db(), queue);
	const Result problems = queries::problems(request.db(), queue, wants_all ? most_findings : few_findings);
	const std::int64_t more = problems.empty() ? 0 : problems[0]["total"].integer() - problems.size();
	std::int64_t total = std::ssize(told) + more;

	for (const Row problem : problems)
	{
		if (told.contains({problem["queue"].text(), problem["code"].text()}))
			continue;
		total++;

		const std::string_view severity = problem["severity"].view();
		const bool quotes_errors =
			problem["code"].view() == "failing_jobs" || problem["code"].view() == "postponed_jobs";
		Data &finding =
			part["findings"].add({{"severity", severity},
								  {"tone", severity == "notice" ? "info" : severity},
								  {"what", problem["message"]},
								  {"why", request.mask.is_on() && quotes_errors ? Data() : problem["detail"]},
								  {"advice", problem["hint"]}});

		if (std::ranges::count(cluster_codes, problem["code"].view()) > 0)
			finding["remedy"] =
				request.url.path == "/cluster" ? Data() : Data{{"label", "Cluster"}, {"url", Url("/cluster")}};
		else if (problem["code"].view() == "handlers_off" || problem["code"].view() == "handler_waiting")
			finding["remedy"] = {{"label", "Handlers"}, {"url", "/workers#handlers"}};
		else if (!problem["queue"].is_null())
			add_remedy(finding, request, problem);
	}
	part["total"] = total > 0 ? human_count(total) : "";
	if (more > 0)
		part["more"] = {{"count", human_count(more)},
						{"all_url", wants_all ? Data() : Data(request.url.with("problems", "all"))}};
	return total;
}

void
add_charts(Data &part, const Result &throughput, int step_minutes, const std::vector<Result> &left_out)
{
	int first = 0;

	while (first < throughput.size() && throughput[first]["added"].is_null())
		first++;
	if (first == throughput.size())
		return;
	first = std::max(0, std::min(first, throughput.size() - fewest_steps));

	const auto samples = [&](const char *column, bool is_rate) {
		Samples all;

		for (int at = first; at < throughput.size(); at++)
			all.push_back(sample_of(throughput[at][column], is_rate ? throughput[at]["minutes"].number() : 1));
		return all;
	};
	const std::int64_t start = std::llround(epoch_of(throughput[first]["start_at"].view()));
	const std::int64_t step = std::int64_t{60} * step_minutes;
	const auto net_rates = [&](const char *column) {
		Samples rates = samples(column, true);

		for (const Result &minutes : left_out)
			for (const Row minute : minutes)
			{
				const std::int64_t offset = std::llround(epoch_of(minute["start_at"].view())) - start;
				const int at = static_cast<int>(offset / step);

				if (offset >= 0 && at < std::ssize(rates) && rates[at])
					rates[at] = std::max(0.0, *rates[at] -
												  minute[column].number() / throughput[first + at]["minutes"].number());
			}
		return rates;
	};

	part["rate_chart"] =
		Data::html(chart_html({.title = "Messages per minute",
							   .start = start,
							   .step = step,
							   .series = {{"Completed", "completed", Mark::bars, net_rates("completed")},
										  {"Failed", "failed", Mark::bars, samples("failed", true)},
										  {"Dead", "dead", Mark::bars, samples("dead", true), true},
										  {"Added", "added", Mark::line, net_rates("added")}},
							   .is_growing = true}));
	part["backlog_chart"] = Data::html(
		chart_html({"Backlog", start, step, {{"Waiting", "backlog", Mark::area, samples("backlog", false)}}}));
	part["age_chart"] = Data::html(chart_html({"Age of the oldest ready message",
											   start,
											   step,
											   {{"Age", "age", Mark::area, samples("oldest_age", false)}},
											   true}));
}

} // namespace queen::cli::ui
