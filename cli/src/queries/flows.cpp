/*
 * flows.cpp: the flow around a job. See flows.h.
 */
#include "queries/flows.h"

#include <algorithm>

#include "base/text.h"
#include "queries/messages.h"

namespace queen::cli::queries
{

namespace
{

constexpr int brief_result_length = 200;
constexpr size_t longest_reason = 500;

/* A search looks into so many waiting jobs, and at so many of their needs in all, but at a few of each. */
constexpr int most_followed_jobs = 25;
constexpr int most_seen_needs = 1000;
constexpr int fewest_seen_needs = 20;

Statement
from_steps(const FlowJob &job, const StepSelection &selection)
{
	Statement from(" FROM queen.list_steps(");

	from.sql("$1, $2, jsonb_build_object('only', $3", job.queue, job.id, selection.only);
	if (selection.step)
		from.sql("::text, 'step', $1", *selection.step);
	if (selection.after)
		from.sql("::text, 'after', $1", *selection.after);
	return from.sql("::text, 'max_rows', $1::integer)) WITH ORDINALITY", selection.max_rows);
}

/* While a node is away, a proxy refuses to answer that there is nothing. But a flow is all on the node of its job. */
Result
run_in_flow(Connection &db, const Statement &statement)
{
	return db.spans_cluster() ? db.try_run(node_failures, statement).value_or(Result()) : db.run(statement);
}

std::vector<FlowJob>
bare_jobs(const Result &rows)
{
	std::vector<FlowJob> jobs;

	for (const Row row : rows)
		jobs.push_back({row["queue"].text(), row["message_id"].text(), row["state"].text(), row["name"].text()});
	return jobs;
}

void
take_details(FlowJob &job, const Row &row)
{
	const bool has_failed = job.state == "dead" || job.state == "retrying";

	job.is_visible = true;
	job.type = row["type"].text();
	job.arguments = row["_arguments"].text();
	job.wait_reason = row["wait_reason"].text();
	job.why =
		abridged(has_failed ? error_headline(row["last_error"].view()) : row["wait_detail"].view(), longest_reason);
}

/* With a statement for each queue, since the role may read only some. */
void
add_details(Connection &db, std::vector<FlowJob> &jobs)
{
	std::map<std::string, std::vector<std::string>> ids_by_queue;
	std::map<std::string_view, FlowJob *> by_id;

	for (FlowJob &job : jobs)
		if (!job.queue.empty())
		{
			ids_by_queue[job.queue].push_back(job.id);
			by_id[job.id] = &job;
		}
	for (const auto &[queue, ids] : ids_by_queue)
		try
		{
			for (
				const Row row : run_in_flow(
					db,
					Statement(
						"SELECT message_id, wait_reason, wait_detail, last_error, $1 "
						"FROM unnest($2::uuid[]) id, queen.get_job($3, id) WHERE (SELECT queen.has_right('get_job', $3))",
						brief_content(db), ids, queue)))
				take_details(*by_id.at(row["message_id"].view()), row);
		}
		catch (const Error &error)
		{
			if (!is_out_of_reach(error))
				throw;
		}
}

bool
needs_jobs(const FlowJob &job)
{
	return job.wait_reason == "needs_jobs" || job.wait_reason == "needs_dead_job";
}

/* The lower, the more likely it is that somebody has to act. */
int
holdup_rank(const FlowJob &job)
{
	if (job.state == "dead")
		return 0;
	if (job.wait_reason == "needs_dead_job")
		return 1;
	if (job.state == "retrying")
		return 2;
	return job.state == "running" ? 3 : needs_jobs(job) ? 5 : 4;
}

/* Depth first, and the most promising need first. */
struct HoldupSearch
{
	Connection &db;
	std::vector<FlowJob> way;
	std::vector<FlowJob> best;
	std::set<std::string> seen;
	int jobs_left = most_followed_jobs;
	int needs_left = most_seen_needs;

	std::vector<FlowJob> open_needs(const FlowJob &job);
	void visit(const FlowJob &job);
};

/* Those that wait themselves, and one of the others. */
std::vector<FlowJob>
HoldupSearch::open_needs(const FlowJob &job)
{
	const OptionalText step = current_step(db, job);
	/* with on_failure "run", a dead job holds up nothing */
	const StepSelection selection = job.wait_reason == "needs_dead_job"
										? StepSelection{"dead", 1, step}
										: StepSelection{"unfinished", std::max(needs_left, fewest_seen_needs), step};
	std::vector<FlowJob> needs = bare_jobs(read_steps(db, job, selection));
	int others = 0;

	needs_left -= static_cast<int>(needs.size());
	std::ranges::stable_sort(needs, {}, holdup_rank);
	std::erase_if(needs, [&](const FlowJob &need) { return need.state != "waiting" && others++ > 0; });
	add_details(db, needs);
	std::ranges::stable_sort(needs, {}, holdup_rank);
	return needs;
}

void
HoldupSearch::visit(const FlowJob &job)
{
	const std::vector<FlowJob> needs = needs_jobs(job) && jobs_left-- > 0 ? open_needs(job) : std::vector<FlowJob>();

	if (needs.empty() && (best.empty() || holdup_rank(job) < holdup_rank(best.back())))
		best = way;
	for (const FlowJob &need : needs)
		if ((best.empty() || best.back().state != "dead") && seen.insert(need.id).second)
		{
			way.push_back(need);
			visit(need);
			way.pop_back();
		}
}

} // namespace

FlowJob
flow_job(const Row &job)
{
	return {.queue = job["queue"].text(),
			.id = job["message_id"].text(),
			.state = job["state"].text(),
			.wait_reason = job["wait_reason"].text()};
}

Statement
select_steps(const Connection &db, const FlowJob &job, const StepSelection &selection)
{
	Statement select(selection.only == "steps"
						 ? Sql("SELECT step, kind, state, total, ended, completed, created_at, wait_until, ")
						 : Sql("SELECT step, name, queue, message_id, state, "));

	select.sql("finished_at, resume_after AS _after, ");
	if (selection.is_brief)
		select.sql("(SELECT CASE WHEN length(r) > $1 THEN $2 || '...' ELSE r END "
				   "FROM coalesce(CASE kind WHEN 'failure' THEN result ->> 'error' END, result::text) r) AS ",
				   brief_result_length, db.left("r", brief_result_length));
	return select.sql("result").append(from_steps(job, selection));
}

Result
read_steps(Connection &db, const FlowJob &job, const StepSelection &selection)
{
	return run_in_flow(db, select_steps(db, job, selection));
}

std::vector<FlowJob>
linked_jobs(Connection &db, const Result &rows)
{
	std::vector<FlowJob> jobs = bare_jobs(rows);

	add_details(db, jobs);
	return jobs;
}

OptionalText
current_step(Connection &db, const FlowJob &job)
{
	const Result found = run_in_flow(
		db, Statement("SELECT step $1 WHERE total IS NOT NULL ORDER BY state = 'waiting' DESC, ordinality DESC LIMIT 1",
					  from_steps(job, {"steps", INT32_MAX})));

	return found.empty() ? std::nullopt : found.value().optional();
}

std::vector<FlowJob>
way_to_holdup(Connection &db, const FlowJob &job)
{
	HoldupSearch search = {db};

	search.visit(job);
	return search.best;
}

} // namespace queen::cli::queries
