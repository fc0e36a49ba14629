/*
 * figures.cpp: the figures and tables that several pages show. See figures.h.
 */
#include "ui/figures.h"

#include <algorithm>
#include <cmath>

#include "output/units.h"
#include "output/values.h"
#include "ui/chart.h"
#include "ui/sessions.h"

namespace queen::cli::ui
{

namespace
{

bool
is_denied(const Error &error)
{
	return error.sqlstate == "42501";
}

/* What a consumer may see, in the columns of queen.list_queue_stats. */
Result
described_queues(Connection &db, const queries::QueueSelection &selection)
{
	Statement statement(
		"SELECT *, NULL AS oldest_ready_age, queue AS resume_after, NULL AS consumers, NULL AS blocked, "
		"NULL AS partitions, NULL AS consumer_groups, NULL AS added_rate, NULL AS completed_rate, NULL AS failed_rate "
		"FROM queen.describe_queues() WHERE strpos(lower(queue), lower(");

	statement.value(selection.search.value_or("")).sql(")) > 0");
	if (selection.queue)
		statement.sql(" AND queue = ").value(*selection.queue);
	if (selection.after)
		statement.sql(" AND queue COLLATE \"C\" > ").value(*selection.after);
	try
	{
		return db.run(statement.sql(" ORDER BY queue COLLATE \"C\" LIMIT ").value(selection.max_rows));
	}
	catch (Error &error)
	{
		if (is_denied(error))
			error.hint =
				"Seeing queues needs the reader right (queen.grant_reader), the consumer or admin right, or pg_monitor.";
		throw;
	}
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
		Result rows = queries::queue_stats(db, selection);

		/* A role may manage some queues and only consume from others. */
		if (!rows.empty() || !selection.queue)
			return {rows};
		return {described_queues(db, selection), Error("the role does not manage this queue")};
	}
	catch (const Error &error)
	{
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

} // namespace queen::cli::ui
