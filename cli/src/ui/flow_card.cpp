/*
 * flow_card.cpp: the drawing of a flow on a job's page. See flow_card.h.
 */
#include "ui/flow_card.h"

#include <set>

#include <fmt/format.h>

#include "output/units.h"
#include "queries/flows.h"
#include "queries/messages.h"
#include "ui/figures.h"

namespace queen::cli::ui
{

namespace
{

using queries::FlowJob;

constexpr int nodes_per_page = 10;
constexpr int steps_per_page = 20;

/* Every field is set, since the page around it has some of the same names. */
Data
node_of(const FlowJob &job)
{
	return {{"label", !job.name.empty()	  ? job.name
					  : !job.type.empty() ? job.type
										  : "Job"},
			{"type", job.name.empty() ? "" : job.type},
			{"url", job.is_visible ? Data(Url("/message", {{"queue", job.queue}, {"id", job.id}})) : Data()},
			{"queue", job.queue},
			{"short_id", queries::short_id(job.id)},
			{"state", job.state},
			{"arguments", job.arguments},
			{"result", ""}};
}

struct FlowCard
{
	Request &request;
	const FlowJob job;

	Result read_page(Data &column, const char *cursor, queries::StepSelection selection) const;
	Data job_column(const char *cursor, const std::string &only, const OptionalText &step) const;
	void add_step(Data &rows, const Row &step, std::set<std::string> &failed) const;
	void fill(Data &flow) const;
	void fill_holdup(Data &holdup) const;
};

/* Each column pages by a parameter of its own. If there is a next page, its first row is returned, too. */
Result
FlowCard::read_page(Data &column, const char *cursor, queries::StepSelection selection) const
{
	const int shown = selection.max_rows++;

	selection.after = request.text(cursor);

	const Result rows = queries::read_steps(request.db(), job, selection);

	if (selection.after)
		column["pages"]["first"] = request.url.with(cursor, {});
	if (rows.size() > shown)
		column["pages"]["next"] = request.url.with(cursor, rows[shown - 1]["_after"].text());
	return rows;
}

Data
FlowCard::job_column(const char *cursor, const std::string &only, const OptionalText &step) const
{
	Data column;
	const Result rows = read_page(column, cursor, {only, nodes_per_page, step});
	const std::vector<FlowJob> jobs = queries::linked_jobs(request.db(), rows);

	for (int at = 0; at < std::min(rows.size(), nodes_per_page); at++)
		column["rows"].add(node_of(jobs[at]))["result"] = rows[at]["result"];
	return column;
}

void
FlowCard::add_step(Data &rows, const Row &step, std::set<std::string> &failed) const
{
	const std::string_view state = step["state"].view();
	const bool has_jobs = step["total"].integer() > 0;
	const bool is_late = state == "timed_out" && step["kind"].view() != "sleep";
	const bool is_failure = step["kind"].view() == "failure";
	const std::string name = step["step"].text();
	/* later failures are listed as NAME#2, and are forgotten with the first */
	const bool can_forget =
		state == "failed" && job.state == "dead" && !failed.contains(name.substr(0, name.rfind('#')));
	const bool has_losses = step["ended"].integer() > step["completed"].integer();

	if (can_forget)
		failed.insert(name);
	rows.add(
		{{"step", step["step"]},
		 {"kind", step["kind"].view() == state || step["kind"].view() == "needs" || is_failure ? Data() : step["kind"]},
		 {"state", is_late				  ? "timed out"
				   : state == "timed_out" ? "ended"
										  : state},
		 {"tone", state == "waiting" || state == "pending"						? state
				  : is_late || has_losses || is_failure || state == "cancelled" ? "warning"
																				: "ok"},
		 {"url", has_jobs ? Data(request.url.with("step", name).with("jobs_after", {})) : Data()},
		 {"progress", has_jobs ? progress_of_step(step) : Data()},
		 {"signal", signal_for_step(request, job.queue, job.id, step)},
		 {"result", is_failure ? Data() : step["result"]},
		 {"failure", is_failure ? step["result"] : Data()},
		 {"forget",
		  can_forget
			  ? request.action("retry-dead",
							   {{"queue", job.queue}, {"id", job.id}, {"forget", name}, {"back", back_to_job(request)}})
			  : Data()},
		 {"time", step["finished_at"]},
		 {"until", step["wait_until"]}});
}

void
FlowCard::fill(Data &flow) const
{
	Data steps;
	std::set<std::string> failed;
	const Result rows = read_page(steps, "steps_after", {"steps", steps_per_page});
	const Data dependents = job_column("dependents_after", "dependents", {});

	for (int at = 0; at < std::min(rows.size(), steps_per_page); at++)
		add_step(steps["rows"], rows[at], failed);
	if (steps.empty() && dependents.empty())
		return;
	flow = {{"steps", steps}, {"dependents", dependents}};

	const OptionalText step = request.text("step") ? request.text("step") : queries::current_step(request.db(), job);
	const std::string only = request.text("only").value_or("jobs");

	if (only != "jobs" && only != "unfinished" && only != "dead")
		throw UsageError(fmt::format("invalid value \"{}\" for parameter \"only\"", only),
						 "It must be jobs, unfinished or dead.");
	if (!step)
		return;

	Data &needs = flow["needs"] = job_column("jobs_after", only, step);

	needs["of_step"] = step == "needs" ? Data() : step;
	for (const auto &[label, value] : {std::pair("All", "jobs"), {"Unfinished", "unfinished"}, {"Dead", "dead"}})
		needs["filters"].add({{"label", label},
							  {"url", request.url.with("only", value).with("jobs_after", {})},
							  {"current", only == value}});
}

void
FlowCard::fill_holdup(Data &holdup) const
{
	const std::vector<FlowJob> way = queries::way_to_holdup(request.db(), job);

	if (way.empty())
		return;

	const FlowJob &last = way.back();

	holdup = node_of(last);
	holdup["reason"] = last.why;
	holdup["is_indirect"] = way.size() > 1;
	for (size_t at = 0; at + 1 < way.size(); at++)
		holdup["way"].add(node_of(way[at]));
	if (last.state == "dead")
		holdup["retry"] = request.action("retry-dead", {{"queue", last.queue}, {"id", last.id}});
}

} // namespace

Data
progress_of_step(const Row &step)
{
	const std::int64_t total = step["total"].integer();
	const std::int64_t ended = step["ended"].integer();
	const std::int64_t completed = step["completed"].integer();

	return {{"total", total},
			{"ended", ended},
			{"completed", completed},
			{"text", fmt::format("{} of {} completed{}", human_count(completed), counted(total, "job"),
								 ended > completed ? ", " + human_count(ended - completed) + " ended otherwise" : "")}};
}

Data
signal_for_step(Request &request, const std::string &queue, const std::string &id, const Row &step)
{
	std::string name = step["step"].text();

	if (step["kind"].view() != "signal" || step["state"].view() != "waiting")
		return {};
	/* a second wait is listed as NAME#2 */
	if (const size_t end = name.find_last_not_of("0123456789"); end < name.size() - 1 && name[end] == '#')
		name.resize(end);
	return request.action("signal", {{"queue", queue}, {"id", id}, {"step", name}, {"back", back_to_job(request)}});
}

std::string
back_to_job(const Request &request)
{
	return request.url.with("existed", "yes").target();
}

void
add_flow(Data &data, Request &request, const Row &row)
{
	const FlowCard card = {request, queries::flow_job(row)};
	const auto fill = [&](Data &flow) {
		/* other jobs may well have no flow, so only a waiting one says what is missing */
		const bool is_waiting = card.job.state == "waiting";

		try
		{
			if (is_waiting || request.has_right("list_steps", card.job.queue))
				queries::needing_right("reader", [&] { card.fill(flow); });
		}
		catch (const Error &error)
		{
			if (is_waiting || !queries::is_out_of_reach(error))
				throw;
		}
	};

	if (request.part(data["flow"], fill))
		request.part(data["holdup"], [&](Data &holdup) { card.fill_holdup(holdup); });
}

} // namespace queen::cli::ui
