/*
 * effects.cpp: what an action does to the flows and cron rules of the jobs that it touches. See plan.h.
 */
#include <fmt/format.h>
#include <fmt/ranges.h>

#include "actions/plan.h"
#include "output/units.h"
#include "queries/flows.h"
#include "queries/search.h"

namespace queen::cli
{

namespace
{

constexpr int most_named = 5;

/* By the rank that linked_to gives a job. */
constexpr const char *consequences[] = {
	"These jobs wait for {}: {}. Those that are children, or that nothing else needs, are cancelled too, and so on for the jobs that they wait for.",
	"In flows, {} will go on without a job that is needed: {}.",
	"In flows, {} will die for lack of a job that is needed: {}.",
};

/* The first few unfinished jobs of each rank, with the total of that rank. Rank 3 leaves out the touched jobs themselves. */
Statement
linked_to(const std::string &queue, const Statement &touched)
{
	return Statement(
		"WITH touched AS (SELECT message_id AS id $1), "
		"links AS (SELECT id, s.* FROM touched, queen.list_steps($2, id) s "
		"WHERE kind IN ('job', 'dependent') AND state IN ('scheduled', 'ready', 'running', 'retrying', 'waiting')), "
		"ranked AS (SELECT message_id, max(queue) AS queue, max(state) AS state, max(rank) AS rank "
		"FROM (SELECT message_id, queue, state, (kind = 'dependent')::integer AS rank FROM links "
		"UNION ALL SELECT message_id, NULL, NULL, 2 FROM (SELECT DISTINCT id FROM links WHERE kind = 'dependent') n, "
		R"(queen.list_steps($2, id, '{"only": "strict"}') )"
		"UNION ALL SELECT id, NULL, NULL, 3 FROM touched) r GROUP BY message_id) SELECT *, '' AS name "
		"FROM (SELECT *, count(*) OVER same AS total, row_number() OVER same AS place FROM ranked WHERE rank < 3 "
		"AND state IS NOT NULL WINDOW same AS (PARTITION BY rank)) f WHERE place <= $3 ORDER BY rank DESC, message_id",
		touched, queue, most_named);
}

std::string
listed(const std::vector<std::string> &names, std::int64_t total)
{
	return fmt::format("{}{}", fmt::join(names, ", "),
					   total > std::ssize(names) ? " and " + human_count(total - std::ssize(names)) + " more" : "");
}

/* A producer may cancel a job without the right to see the queue's rules, and while another node is down. */
std::optional<Result>
glance_if_allowed(const Plan &plan, const Statement &query)
{
	try
	{
		return plan.glance(query);
	}
	catch (const Error &error)
	{
		if (plan.connection.spans_cluster() && plan.connection.is_alive() && is_node_failure(error))
			return std::nullopt;
		if (error.sqlstate != "42501" && error.sqlstate != "42704")
			throw;
		return Result();
	}
}

} // namespace

void
Plan::warn_of_flows(const Statement &touched, bool cancels)
{
	if (!is_preview || !obstacle.empty() || count == 0)
		return;

	const auto found = glance_if_allowed(*this, linked_to(queue, touched));

	if (!found)
		return warn("flows", std::nullopt,
					"It could not be found out whether other jobs need these. Such jobs would die.");

	const std::vector<queries::FlowJob> jobs = queries::linked_jobs(connection, *found);
	std::vector<std::string> names;

	for (int i = 0; i < found->size(); i++)
	{
		const std::int64_t rank = (*found)[i]["rank"].integer();
		const std::int64_t total = (*found)[i]["total"].integer();

		names.push_back(fmt::format("{} {} of queue {}", jobs[i].type.empty() ? "job" : jobs[i].type,
									queries::short_id(jobs[i].id), in_quotes(jobs[i].queue)));
		if (std::ssize(names) < std::min<std::int64_t>(total, most_named))
			continue;
		if (rank > 0 || cancels)
			warn(fmt::format("flows.{}", rank), total,
				 fmt::format(fmt::runtime(consequences[rank]), counted(total, "other job"), listed(names, total)));
		names.clear();
	}
}

void
Plan::warn_of_rules(const Statement &criteria, const std::vector<std::string> &ids, bool cancels)
{
	if (!is_preview || !obstacle.empty() || count == 0)
		return;

	Statement query =
		Statement("SELECT timer_key, count(*) OVER () AS total "
				  "FROM queen.list_jobs($1$2, message_ids => ARRAY(SELECT message_id FROM queen.list_cron_rules($1) "
				  "WHERE next_at IS NOT NULL",
				  queue, criteria);

	if (!ids.empty())
		query.sql(" INTERSECT SELECT unnest($1::uuid[])", ids);

	const auto found = glance_if_allowed(*this, query.sql(")) ORDER BY timer_key LIMIT $1", most_named));
	std::vector<std::string> keys;

	if (!found)
		return warn("rules", std::nullopt, "The next runs of cron rules may be among these jobs.");
	if (found->empty())
		return;
	for (const Row rule : *found)
		keys.push_back(in_quotes(rule["timer_key"].text()));

	const std::int64_t total = (*found)[0]["total"].integer();

	warn("rules", total,
		 fmt::format("This {} the next run of {}: {}. A rule then goes on with its following run, so each repeat {}.",
					 cancels ? "skips" : "moves", counted(total, "cron rule"), listed(keys, total),
					 cancels ? "skips another. To stop a rule, pause it" : "uses up another"));
}

} // namespace queen::cli
