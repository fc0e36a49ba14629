/*
 * problem_actions.cpp: dismissing a problem.
 */
#include <fmt/format.h>

#include "actions/plan.h"
#include "output/units.h"

namespace queen::cli
{

void
plan_dismiss(Plan &plan)
{
	const std::string code = plan.required("code");
	const OptionalText group = plan.optional("group");
	const OptionalText subject = plan.optional("subject");

	plan.title = "Dismiss a problem of queue " + in_quotes(plan.queue);
	plan.verb = "Dismiss";
	plan.effect = "It is hidden from everybody, and its alert ends. It comes back when it has a new cause.";
	plan.facts = {{"Problem", code}};
	for (const auto &[label, value] : {std::pair("Group", group), {"About", subject}})
		if (value)
			plan.facts.push_back({label, *value});
	plan.statement = plan.call("dismiss_problem")
						 .sql(", ")
						 .value(code)
						 .named("consumer_group", group)
						 .named("subject", subject)
						 .sql(")");
	plan.judge = [code](const Result &result) {
		const std::int64_t count = result.value().integer();

		return count > 0 ? changed(count, fmt::format("Dismissed {}.", counted(count, "problem")))
						 : unchanged(fmt::format("The queue has no such problem {}.", in_quotes(code)));
	};
}

} // namespace queen::cli
