/*
 * overview.cpp: the first page: what needs attention, the throughput, and the queues that stand out.
 *
 * It must cost the same with any number of queues, jobs and partitions, so it asks for sums and for the first few of a list.
 */
#include <algorithm>

#include "output/units.h"
#include "ui/figures.h"
#include "ui/findings.h"
#include "ui/history.h"

namespace queen::cli::ui
{

namespace
{

constexpr int busiest_queues = 8;
constexpr int unattended_queues = 3;

/* So many more are read, in case they are Celery's own. */
constexpr int spare_queues = 8;

/* Celery's heartbeats, commands and replies succeed whatever becomes of its tasks. */
bool
is_internal(Row queue)
{
	constexpr std::string_view names[] = {"celery.answers", "celery.bindings", "celery.replies",
										  "celery.revoked", "celery.started",  "celery.exchange.celeryev"};
	const std::string_view name = queue["queue"].view();

	return std::ranges::count(names, name) > 0 || (name.starts_with("celery.exchange.") && name.ends_with(".pidbox"));
}

Data
totals_of(Row sum, const std::vector<Row> &internal)
{
	const auto rate = [&](const char *column) {
		double left_out = 0;

		for (const Row queue : internal)
			left_out += queue[column].number();
		return rate_of(sum[column], left_out);
	};

	return {{"queues", counted(sum["queues"].integer(), "queue")},
			{"workers", workers_of(sum["consumers"])},
			{"paused", sum["paused"].integer() > 0 ? count_of(sum["paused"]) : Data()},
			{"ready", count_of(sum["ready"])},
			{"oldest", sum["ready"].integer() > 0 ? age_of(sum["oldest_ready_age"]) : Data()},
			{"running", count_of(sum["running"])},
			{"scheduled", count_of(sum["scheduled"])},
			{"retrying", count_of(sum["retrying"])},
			{"dead", count_of(sum["dead"])},
			{"has_dead", sum["dead"].integer() > 0},
			{"added_rate", rate("added_rate")},
			{"completed_rate", rate("completed_rate")},
			{"failed_rate", rate_of(sum["failed_rate"])},
			{"collected", time_of(sum["collected_at"])}};
}

/* Why an empty list of problems does not prove that all is well, or null. The server lists what it could not examine itself. */
const char *
what_is_unknown(Request &request, bool is_complete, bool is_before_change)
{
	if (request.db().has_left_out_node)
		return "A node of the cluster was left out.";
	if (!is_complete)
		return "A part of this page could not be read.";
	if (is_before_change)
		return "The queues have not been counted since your change.";
	if (queries::sees_only_some_queues(request.db()))
		return "This role sees only some queues, and not the problems of the server.";
	return nullptr;
}

void
add_statistics(Data &data, Request &request, const Result &busiest)
{
	Connection &db = request.db();
	std::vector<Row> internal;
	bool is_before_change = false;
	bool is_complete = true;

	for (const Row queue : busiest)
		if (is_internal(queue))
			internal.push_back(queue);
	is_complete &= request.part(data["totals"], [&](Data &part) {
		const Result sum = db.run("SELECT * FROM queen.sum_queue_stats()");

		if (sum[0]["queues"].is_null())
			return;
		part["sum"] = totals_of(sum[0], internal);
		part["sum"]["waiting"] = waiting_counter({}, queries::count_waiting(db, {}));
		data["is_outdated"] = is_before_change = is_outdated(request, sum[0]["collected_at"]);
		if (sum[0]["unattended"].integer() == 0)
			return;
		data["unattended"]["count"] = count_of(sum[0]["unattended"]);
		for (const Row queue :
			 queries::queue_stats(db, {.order_by = "age", .unattended = true, .max_rows = unattended_queues}))
			data["unattended"]["rows"].add(queue_figures(queue));
	});
	is_complete &= request.part(data["throughput"], [&](Data &part) {
		const Period &period = chosen_period(request);
		std::vector<Result> left_out;

		for (const Row queue : internal)
			left_out.push_back(history_of(db, period, queue["queue"].text()));
		part["is_shown"] = true;
		add_periods(part, request, period);
		add_charts(part, history_of(db, period, {}), period, left_out);
	});
	/* last, so that no slow part ages the verdict */
	request.part(data["attention"], [&](Data &part) {
		if (add_findings(part, request, std::nullopt))
			return;
		if (const char *unknown = what_is_unknown(request, is_complete, is_before_change))
			part["unknown"] = unknown;
		else
			part["is_well"] = true;
	});
}

Response
overview_page(Request &request)
{
	Data data = {{"create", request.action("create-queue")}};
	bool has_statistics = false;
	Queues queues = {Result()};

	request.part(data["busiest"], [&](Data &part) {
		queues = find_queues(request.db(), {.order_by = "rate", .max_rows = busiest_queues + spare_queues});

		/* Only the order of names has the queues that no collection has seen. */
		if (queues.rows.empty())
			queues = find_queues(request.db(), {.max_rows = busiest_queues + spare_queues});
		part = queue_table(request, queues, busiest_queues, is_internal);
		data["is_empty"] = queues.rows.empty();
		data["handicap"] = queues.handicap ? Data{{"problem", *queues.handicap}} : Data();
		has_statistics = !queues.handicap;
	});
	if (has_statistics)
		add_statistics(data, request, queues.rows);
	return Response::page("overview", "Overview", data);
}

const PageEntry overview_entry({"/", overview_page, "Overview", 10});

} // namespace

} // namespace queen::cli::ui
