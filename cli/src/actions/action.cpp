/*
 * action.cpp: the list of actions, and running one. See action.h.
 */
#include <fmt/format.h>

#include <algorithm>

#include "actions/plan.h"
#include "input/words.h"

namespace queen::cli
{

namespace
{

struct Definition
{
	const char *name;
	void (*plan)(Plan &);
	const char *right;
	const char *function;					  /* the one that usually makes the change */
	std::vector<std::string_view> parameters; /* besides common_parameters */
};

constexpr const char *common_parameters = "queue as_of shown_ids stakes keeps_growing zone";

const std::vector<Definition> &
definitions()
{
	static const std::vector<Definition> all = {
		{"cancel-job", plan_cancel_job, "producer", "cancel_job", {"id", "force"}},
		{"cancel-jobs",
		 plan_cancel_jobs,
		 "admin",
		 "cancel_jobs",
		 {"all", "state", "key", "containing", "headers", "matching", "search", "type", "cause", "error", "any_case",
		  "priority", "force"}},
		{"run-job", plan_run_job, "admin", "run_job", {"id", "delay", "priority"}},
		{"run-jobs",
		 plan_run_jobs,
		 "admin",
		 "run_job",
		 {"state", "key", "containing", "headers", "matching", "search", "type", "cause", "error", "any_case",
		  "priority", "delay"}},
		{"signal", plan_signal, "producer", "signal_job", {"id", "dedup_key", "step", "value", "keep", "missing_ok"}},
		{"correct",
		 plan_correct,
		 "admin",
		 "run_job",
		 {"id", "message", "payload", "merge", "delay", "priority", "forget", "out_of_order"}},
		{"retry-dead",
		 plan_retry_dead,
		 "admin",
		 "retry_dead",
		 {"id", "all", "cause", "error", "any_case", "group", "partition", "key", "containing", "headers", "matching",
		  "search", "type", "since", "before", "max_rows", "delay", "forget", "out_of_order"}},
		{"discard-dead",
		 plan_discard_dead,
		 "admin",
		 "delete_dead",
		 {"id", "all", "cause", "error", "any_case", "group", "partition", "key", "containing", "headers", "matching",
		  "search", "type", "since", "before", "max_rows"}},
		{"skip", plan_skip, "admin", "skip", {"group", "partition", "offset"}},
		{"retry-blocked", plan_retry_blocked, "admin", "retry_blocked", {"group", "partition"}},
		{"seek", plan_seek, "admin", "seek", {"group", "partition", "to", "time", "offset", "allow_gap"}},
		{"move-group", plan_move_group, "admin", "seek", {"group", "position", "allow_gap"}},
		{"dismiss",
		 plan_dismiss_or_restore,
		 "admin",
		 "dismiss_problem",
		 {"code", "group", "subject", "problem", "as_seen"}},
		{"restore",
		 plan_dismiss_or_restore,
		 "admin",
		 "dismiss_problem",
		 {"code", "group", "subject", "problem", "as_seen"}},
		{"purge", plan_purge, "admin", "purge_queue", {}},
		{"drop", plan_drop, "admin", "drop_queue", {}},
		{"pause", plan_pause_or_resume, "admin", "pause", {"group"}},
		{"resume", plan_pause_or_resume, "admin", "resume", {"group"}},
		{"configure", plan_configure, "admin", "configure", {"option", "value", "options"}},
		{"create-queue", plan_create_queue, "admin", "create_queue", {"kind", "options"}},
		{"limit", plan_limit, "admin", "configure_key", {"key", "max_in_flight", "rate_limit", "rate_interval"}},
		{"run-timer", plan_run_timer, "admin", "schedule", {"timer"}},
		{"cancel-timer", plan_cancel_timer, "producer", "cancel", {"timer"}},
		{"run-cron", plan_run_cron, "admin", "run_job", {"timer", "id"}},
		{"pause-cron", plan_pause_or_resume_cron, "producer", "pause_cron", {"timer"}},
		{"resume-cron", plan_pause_or_resume_cron, "producer", "resume_cron", {"timer"}},
		{"remove-cron", plan_remove_cron, "producer", "unschedule_cron", {"timer"}},
	};

	return all;
}

bool
is_empty_json(std::string text)
{
	std::erase_if(text, [](unsigned char byte) { return std::isspace(byte) != 0; });
	return text == "{}" || text == "[]";
}

const Definition &
definition_for(const std::string &name, const ActionParameters &parameters)
{
	const auto found = std::ranges::find(definitions(), name, &Definition::name);

	if (found == definitions().end())
		throw UsageError("unknown action " + in_quotes(name));
	/* a misspelt filter would select more than was meant */
	for (const auto &[parameter, value] : parameters)
		if (!is_among(parameter, common_parameters) && std::ranges::count(found->parameters, parameter) == 0)
			throw UsageError("action " + in_quotes(name) + " has no parameter " + in_quotes(parameter));
	/* every message contains these */
	for (const char *filter : {"containing", "headers"})
		if (parameters.contains(filter) && is_empty_json(parameters.at(filter)))
			throw UsageError(in_quotes(filter) + " must not be empty");
	return *found;
}

void
fill(Plan &plan, const Definition &definition)
{
	if (definition.plan != plan_create_queue)
		plan.required("queue");
	definition.plan(plan);
	if (!plan.obstacle.empty())
		plan.statement = Statement();
	/* so that it is shown as it runs */
	if (plan.connection.spans_cluster())
		plan.statement = plan.statement.for_cluster();
}

Outcome
run_on_server(const Plan &plan)
{
	Transaction transaction(plan.connection);
	Outcome outcome = plan.judge(plan.connection.run(plan.statement));

	if (outcome.count > 0)
		transaction.commit();
	return outcome;
}

Outcome
run_on_nodes(const Plan &plan)
{
	try
	{
		return plan.judge(plan.connection.run(plan.statement));
	}
	catch (Error &error)
	{
		/* the first node already refuses an invalid value, name or role */
		if (!error.sqlstate.starts_with("22") && !error.sqlstate.starts_with("42"))
			(error.detail += error.detail.empty() ? "" : "\n") +=
				"Whatever a node has changed before this error stays.";
		throw;
	}
}

Outcome
carry_out(const Plan &plan)
{
	if (!plan.obstacle.empty())
		return unchanged(plan.obstacle);
	if (!plan.judge)
	{
		const auto blank = std::ranges::find(plan.inputs, "", &ActionInput::value);

		throw UsageError(in_quotes((blank != plan.inputs.end() ? *blank : plan.inputs.at(0)).label) +
						 " must not be empty");
	}

	Outcome outcome = plan.connection.spans_cluster() ? run_on_nodes(plan) : run_on_server(plan);

	outcome.sql = plan.statement.shown();
	return outcome;
}

/* As "shown skipped=30 rules=1", where a figure that is unknown accepts any. */
std::string
stakes_text(const Plan &plan)
{
	std::string text = "shown";

	for (const auto &[name, figure] : plan.stakes)
		text += fmt::format(" {}={}", name, figure.value_or(INT64_MAX));
	return text;
}

void
check_stakes(const Plan &now)
{
	const std::string &shown = now.parameters.at("stakes");
	const auto accepted = [&](const std::string &name) {
		const size_t at = shown.find(" " + name + "=");

		return at == std::string::npos ? 0 : std::strtoll(&shown[at + name.size() + 2], nullptr, 10);
	};

	/* a figure such as "flows" also stands for its parts, such as "flows.2" */
	for (const auto &[name, figure] : now.stakes)
		if (figure.value_or(INT64_MAX) > std::max(accepted(name), accepted(name.substr(0, name.find('.')))))
			throw MoreAtStake();
}

} // namespace

Outcome
minding_nodes(const Connection &connection, Outcome outcome)
{
	if (connection.has_left_out_node)
	{
		outcome.sentence += " A node was left out: repeat this when all nodes are up.";
		outcome.succeeded = false;
		outcome.is_partial = true;
	}
	return outcome;
}

const char *
function_for_action(const std::string &name, bool by_id)
{
	return by_id && name == "retry-dead" ? "run_job" : definition_for(name, {}).function;
}

Preview
preview_action(Connection &connection, const std::string &name, ActionParameters parameters,
			   std::chrono::milliseconds patience, bool is_confirmed)
{
	const Definition &definition = definition_for(name, parameters);

	parameters.erase("stakes");
	parameters.erase("shown_ids");
	if (is_confirmed)
		parameters["as_of"] = connection.run(Statement("SELECT clock_timestamp()")).value().text();

	Plan plan(connection, name, std::move(parameters), patience);

	needing_right(definition.right, [&] { fill(plan, definition); });
	if (is_confirmed)
		plan.parameters["stakes"] = stakes_text(plan);
	return static_cast<const Preview &>(plan);
}

Outcome
run_action(Connection &connection, const std::string &name, const ActionParameters &parameters,
		   std::chrono::milliseconds patience)
{
	const Definition &definition = definition_for(name, parameters);
	Plan plan(connection, name, parameters, std::nullopt);
	Outcome outcome;

	needing_right(definition.right, [&] {
		if (parameters.contains("stakes"))
		{
			Plan now(connection, name, parameters, patience);

			fill(now, definition);
			check_stakes(now);
		}
		fill(plan, definition);
		outcome = carry_out(plan);
	});

	/* what was named and found is on no other node */
	const bool is_named = parameters.contains("id") || parameters.contains("timer") || parameters.contains("offset") ||
						  parameters.contains("dedup_key");

	return is_named && outcome.succeeded ? outcome : minding_nodes(connection, outcome);
}

} // namespace queen::cli
