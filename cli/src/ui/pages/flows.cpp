/*
 * flows.cpp: the list of unfinished flows. A flow is shown as its last job, which waits and which no other job needs.
 */
#include "queries/job_types.h"
#include "queries/queue_list.h"
#include "queries/search.h"
#include "ui/figures.h"
#include "ui/flow_card.h"

namespace queen::cli::ui
{

namespace
{

constexpr int flows_per_page = 50;
constexpr int flows_per_queue = 10;
constexpr size_t most_queues = 20;

/* Those that other jobs need are among them, so that a page costs the same however many of them there are. */
constexpr int examined_jobs = 500;

/* The last one that was examined is returned even if it is no flow: the next page begins after it. */
Result
waiting_jobs_of(Request &request, const std::string &queue, int max_rows)
{
	return request.db().run(
		"SELECT message_id, created_at, resume_after, wait_reason, wait_detail, ordinality, is_flow, s.*, $1 "
		"FROM (SELECT * FROM queen.list_jobs($2, 'waiting', order_by => 'oldest', after => $3, "
		"max_rows => $4) WITH ORDINALITY l, "
		"LATERAL (SELECT message_id IS NOT NULL AND NOT EXISTS (SELECT FROM queen.list_steps(l.queue, l.message_id, "
		R"('{"only": "dependents", "max_rows": 1}')) OFFSET 0) f (is_flow) WHERE is_flow OR message_id IS NULL )"
		"OR ordinality = $4 LIMIT $5) j LEFT JOIN LATERAL (SELECT step, kind, state, total, ended, completed "
		R"(FROM queen.list_steps(j.queue, j.message_id, '{"only": "steps"}') )"
		"WHERE is_flow AND state = 'waiting' LIMIT 1) s ON true ORDER BY ordinality",
		queries::brief_content(request.db()), queue, request.text("after"), examined_jobs, max_rows + 1);
}

void
add_flows(Data &part, Request &request, const std::string &queue, int max_rows)
{
	const Result jobs = waiting_jobs_of(request, queue, max_rows);

	for (int at = 0; at < jobs.size(); at++)
	{
		const Row job = jobs[at];
		const std::string id = job["message_id"].text();

		if (at == max_rows || !job["is_flow"].boolean() || job["ordinality"].integer() == examined_jobs)
			part["next"] =
				Url("/flows", {{"queue", queue}, {"after", jobs[at - (at == max_rows)]["resume_after"].text()}});
		if (at == max_rows || !job["is_flow"].boolean())
			break;
		part["has_rows"] = true;
		part["rows"].add({{"url", Url("/message", {{"queue", queue}, {"id", id}}).text() + "#flow"},
						  {"short_id", queries::short_id(id)},
						  {"type", job["type"]},
						  {"arguments", job["_arguments"]},
						  {"began", time_of(job["created_at"])},
						  {"is_stuck", job["wait_reason"].view() == "needs_dead_job"},
						  {"why", job["wait_detail"]},
						  {"progress", job["total"].integer() > 0 ? progress_of_step(job) : Data()},
						  {"signal", signal_for_step(request, queue, id, job)}});
	}
}

Response
flows_page(Request &request)
{
	const OptionalText queue = request.text("queue");
	std::map<std::string, std::int64_t> queues;
	Data data = {{"queue", queue}};

	if (queue)
		queues[*queue] = 0;
	else
		queues = queries::waiting_jobs(request.db());
	for (size_t count = 0; const auto &entry : queues)
	{
		const std::string &name = entry.first;
		const Data card = {{"name", name}, {"all_url", Url("/flows", {{"queue", name}})}};

		if (count++ >= most_queues)
			data["more"]["queues"].add(card);
		else
			request.part(data["cards"].add(card)["flows"], [&](Data &part) {
				queries::needing_right(
					"reader", [&] { add_flows(part, request, name, queue ? flows_per_page : flows_per_queue); });
			});
	}
	data["is_empty"] = queues.empty();
	return Response::page("flows", "Flows", std::move(data));
}

const PageEntry flows_entry({"/flows", flows_page, "Flows", 35});

} // namespace

} // namespace queen::cli::ui
