/*
 * types.cpp: the list of job types, and the page of one.
 */
#include <algorithm>

#include "output/units.h"
#include "output/values.h"
#include "ui/figures.h"
#include "ui/history.h"
#include "ui/type_figures.h"

namespace queen::cli::ui
{

namespace
{

constexpr int types_per_page = 50;

constexpr std::pair<const char *, const char *> type_orders[] = {
	{"trouble", "Failing first"}, {"name", "Name"}, {"completed", "Completed"},
	{"failed", "Failed"},		  {"wait", "Wait"}, {"run", "Run time"}};

Response
types_page(Request &request)
{
	const queries::TypeSelection selection = {.queue = request.text("queue"),
											  .search = request.text("search"),
											  .order_by = request.text("order").value_or("trouble"),
											  .max_rows = types_per_page,
											  .offset = request.integer("from", 0, 0, INT32_MAX)};
	const Url first_page = request.url.with("from", {});
	Data data = {{"search", Data::exact(selection.search.value_or(""))},
				 {"typed_queue", Data::exact(selection.queue.value_or(""))},
				 {"order", request.text("order")},
				 {"is_filtered", selection.search || selection.queue || selection.offset > 0}};

	for (const auto &[order, label] : type_orders)
		data["orders"].add(
			{{"label", label}, {"url", first_page.with("order", order)}, {"current", selection.order_by == order}});
	request.part(data["list"], [&](Data &part) {
		const std::int64_t next = selection.offset + types_per_page;

		if (add_type_table(part, request.db(), selection) > next)
			part["next"] = request.url.with("from", std::to_string(next));
		part["first_page"] = selection.offset > 0 ? Data(first_page) : Data();
	});
	return Response::page("types", "Job types", data);
}

/* For partials/histogram.html: the buckets from the first to the last that has a job. */
Data
histogram_of(Row type, const char *column)
{
	const std::vector<OptionalText> bounds = type["bucket_bounds"].elements();
	const auto bound = [&](size_t at) { return human_duration(std::stod(bounds.at(at).value_or("0"))); };
	std::vector<std::int64_t> counts;
	std::int64_t total = 0;
	std::int64_t seen = 0;
	Data histogram;

	for (const OptionalText &sum : type[column].elements())
		total += counts.emplace_back(std::stoll(sum.value_or("0")) - total);
	for (size_t at = 0; seen < total; at++)
		if ((seen += counts[at]) > 0)
			histogram["buckets"].add(
				{{"label", at + 1 < bounds.size() ? "up to " + bound(at) : "over " + bound(at - 1)},
				 {"count", human_count(counts[at])},
				 {"share", share_of(counts[at], std::ranges::max(counts))}});
	return histogram;
}

Data
minute_chart(Connection &db, Row type)
{
	const std::int64_t minute = db.run("SELECT floor(extract(epoch FROM now()) / 60)").value().integer();
	const auto first_known =
		static_cast<std::int64_t>(type["stats_reset"].is_null() ? 0 : epoch_of(type["stats_reset"].view()) / 60);
	Chart chart = {.title = "Attempts per minute", .step = 60, .series = type_series(type), .is_growing = true};
	const std::int64_t first = minute + 1 - std::ssize(chart.series[0].samples);

	chart.start = first * chart.step;
	for (Series &series : chart.series)
		for (std::int64_t at = 0; first + at < std::min(first_known, minute); at++)
			if (series.samples[at] == 0)
				series.samples[at].reset();
	return Data::html(chart_html(chart));
}

Response
type_page(Request &request)
{
	const std::string queue = request.required("queue");
	const std::string name = request.required("name");
	const Period &period = chosen_period(request);
	const Result found = queries::job_types(request.db(), {.queue = queue, .type = name});
	/* a type has jobs before it has statistics */
	Data data = {{"name", name},
				 {"queue", queue},
				 {"queue_url", Url("/queue", {{"name", queue}})},
				 {"jobs_url", Url("/messages", {{"queue", queue}, {"type", name}})}};

	if (!found.empty())
	{
		data = type_figures(found[0]);
		data["has_figures"] = true;
		data["waits"] = histogram_of(found[0], "wait_buckets");
		data["runs"] = histogram_of(found[0], "run_buckets");
		data["completed_at"] = time_of(found[0]["last_completed_at"]);
		data["reset"] = time_of(found[0]["stats_reset"]);
	}
	data["is_other"] = name == "other";
	data["is_untyped"] = name == queries::no_type;
	data["all_failed"] = Url("/messages", {{"queue", queue}, {"state", failed_states}});
	request.part(data["history"], [&](Data &part) {
		add_periods(part, request, period);
		add_type_charts(part, request.db(), period, queue, name);
		/* Without a history, the type's own figures still have an hour. */
		if (!found.empty() && period.step_minutes == 1 && part["rate_chart"].empty())
			part["rate_chart"] = minute_chart(request.db(), found[0]);
	});
	for (const char *state : {"retrying", due_states, "scheduled", "dead"})
		add_cause_card(data["cause_cards"], request, {queue, name, state});
	return Response::page("type", name, data);
}

const PageEntry types_entry({"/types", types_page, "Job types", 25});
const PageEntry type_entry({.path = "/type", .get = type_page, .under = "/types"});

} // namespace

} // namespace queen::cli::ui
