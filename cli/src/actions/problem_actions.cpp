/*
 * problem_actions.cpp: dismissing a problem, and undoing that.
 */
#include <algorithm>

#include <fmt/format.h>

#include "actions/plan.h"
#include "output/units.h"
#include "queries/statistics.h"

namespace queen::cli
{

namespace
{

constexpr int most_problems_shown = 20;

/* The parameter "problem" is the column _id of queries::problems. A detail may quote an error, which its name tells the mask. */
Result
chosen_problems(const Plan &plan, const char *which)
{
	Statement query(
		"SELECT message, detail AS _why, as_seen FROM queen.stat_problems($1, 2147483647, $2, options => $3) "
		"WHERE as_seen IS NOT NULL "
		"AND replace(code, 'new_dead', 'unseen_dead') = replace($4, 'new_dead', 'unseen_dead')",
		plan.queue, queries::own_tenant, which, plan.required("code"));

	if (const OptionalText group = plan.optional("group"))
		query.sql(" AND consumer_group = $1", *group);
	if (const OptionalText subject = plan.optional("subject"))
		query.sql(" AND subject = $1", *subject);
	if (const OptionalText id = plan.optional("problem"))
		query.sql(" AND split_part(as_seen, '-', 1) = $1", *id);
	return plan.connection.run(query);
}

/* Shows the problems, and keeps the action to the causes that they have now. */
void
show_problems(Plan &plan, bool restores)
{
	const Result problems = chosen_problems(plan, restores ? queries::dismissed_problems : queries::open_problems);
	std::string as_seen;

	for (int i = 0; i < problems.size(); i++)
	{
		as_seen += (i > 0 ? " " : "") + problems[i]["as_seen"].text();
		if (i >= most_problems_shown)
			continue;
		plan.facts.push_back({"Problem", problems[i]["message"].text()});
		plan.facts.push_back({"Cause", problems[i]["_why"].text()});
	}
	if (problems.size() > most_problems_shown)
		plan.facts.push_back({"And", counted(problems.size() - most_problems_shown, "more problem")});
	if (problems.empty())
		plan.obstacle = fmt::format("The queue has no such {}problem {}.", restores ? "dismissed " : "",
									in_quotes(plan.required("code")));
	else
		plan.parameters["as_seen"] = as_seen;
}

} // namespace

void
plan_dismiss_or_restore(Plan &plan)
{
	const bool restores = plan.action == "restore";

	plan.verb = restores ? "Restore" : "Dismiss";
	plan.title = plan.verb + " a problem of queue " + in_quotes(plan.queue);
	plan.effect = restores
					  ? "It needs attention again, and raises its alert."
					  : "Its alert ends, and it is listed as dismissed until you restore it. It comes back by itself "
						"when it has a new cause, such as another error or dead letter.";
	if (plan.is_preview)
		show_problems(plan, restores);
	if (!plan.obstacle.empty())
		return;
	plan.statement = Statement("SELECT queen.dismiss_problem($1, $2, consumer_group => $3, subject => $4, "
							   "options => jsonb_build_object($5'as_seen', $6::text))",
							   plan.queue, plan.required("code"), plan.optional("group"), plan.optional("subject"),
							   restores ? Sql("'restore', true, ") : Sql(""), plan.required("as_seen"));
	plan.judge = [restores, shown = std::ranges::count(plan.required("as_seen"), ' ') + 1](const Result &result) {
		const std::int64_t count = result.value().integer();

		if (count == 0)
			return unchanged("Meanwhile the problem has ended, or has got a new cause.");
		return changed(count, fmt::format("{} {}.{}", restores ? "Restored" : "Dismissed", counted(count, "problem"),
										  count < shown ? " The rest have ended, or have got a new cause." : ""));
	};
}

} // namespace queen::cli
