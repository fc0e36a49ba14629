/*
 * timer_actions.cpp: running, pausing and cancelling timers and cron rules.
 */
#include <fmt/format.h>

#include "actions/plan.h"

namespace queen::cli
{

namespace
{

constexpr const char *being_delivered = "It is too late: its message is being delivered at this moment.";

std::string
no_timer(const std::string &key)
{
	return fmt::format("There is no timer {}: it has fired or was cancelled, or the key is wrong.", in_quotes(key));
}

std::string
no_rule(const std::string &key)
{
	return fmt::format("There is no cron rule {}.", in_quotes(key));
}

Statement
from_timer(const Plan &plan, const std::string &key)
{
	return Statement(" FROM queen.peek_timer($1, $2)", plan.queue, key);
}

/* No function finds one rule, but the list can begin just before it. */
Statement
from_rule(const Plan &plan, const std::string &key)
{
	size_t last = key.size() - 1;

	while (last > 0 && (key[last] & 0xc0) == 0x80)
		last--;
	return Statement(" FROM queen.list_cron_rules($1, after_key => $2) WHERE timer_key = $3", plan.queue,
					 last > 0 ? OptionalText(key.substr(0, last)) : std::nullopt, key);
}

/* Shows the timer or rule, and returns its row if there is one. */
Result
look_at(Plan &plan, const std::string &key, bool is_rule)
{
	Result found =
		plan.connection.run(is_rule ? Statement("SELECT *, next_at AS deliver_at").append(from_rule(plan, key))
									: Statement("SELECT *").append(from_timer(plan, key)));

	plan.touch(found.size(), is_rule ? "cron rule" : "timer");
	plan.facts.push_back({"Key", key});
	if (found.empty())
	{
		plan.obstacle = is_rule ? no_rule(key) : no_timer(key);
		return found;
	}
	if (is_rule)
		plan.tell("Rule", found[0]["cron"]);
	if (const OptionalText due = found[0]["deliver_at"].optional())
		plan.facts.push_back({"Due", *due, true});
	plan.tell("Message", found[0]["message"]);
	return found;
}

/* A job may be scheduled for a work queue that does not exist yet. */
bool
is_job(const Plan &plan, const std::string &id)
{
	const std::string kind = plan.kind();

	if (!kind.empty())
		return kind != "log";

	const auto job =
		plan.connection.try_run({"42704", "42809"}, Statement("SELECT FROM queen.get_job($1, $2)", plan.queue, id));

	return job && !job->empty();
}

void
run_as_job(Plan &plan, const std::string &id)
{
	plan.statement = plan.call("run_job").sql(", $1)", id);
	plan.judge = [id](const Result &verdicts) { return judge_run_jobs(verdicts, {id}, std::nullopt); };
}

void
cancel(Plan &plan, bool is_rule)
{
	const std::string key = plan.required("timer");

	plan.destroys = true;
	try
	{
		if (plan.is_preview)
			look_at(plan, key, is_rule);
	}
	catch (const Error &error)
	{
		/* a producer may cancel what only an admin may see */
		if (error.sqlstate != "42501")
			throw;
		plan.facts.push_back({"Key", key});
	}
	plan.statement = plan.call(is_rule ? Sql("unschedule_cron") : Sql("cancel")).sql(", $1)", key);
	plan.judge = [=](const Result &result) {
		if (result.value().view() == "cancelled")
			return changed(1, (is_rule ? "Removed the cron rule " : "Cancelled the timer ") + in_quotes(key) + ".");
		if (result.value().view() == "too_late")
			return unchanged(is_rule ? "A message of the rule is being delivered, so try again." : being_delivered);
		return unchanged(is_rule ? no_rule(key) : no_timer(key));
	};
}

} // namespace

void
plan_run_timer(Plan &plan)
{
	const std::string key = plan.required("timer");
	const Result timer = look_at(plan, key, false);

	plan.title = "Run a timer of queue " + in_quotes(plan.queue) + " now";
	plan.verb = "Run now";
	plan.effect = "Its message is delivered now instead of at its time. This cannot be undone.";
	if (timer.empty())
		return;
	if (is_job(plan, timer[0]["message_id"].text()))
		return run_as_job(plan, timer[0]["message_id"].text());
	const bool is_bytes = timer[0]["message"].is_null();

	plan.effect = "Its message is delivered now instead of at its time, with a new id. This cannot be undone.";
	plan.statement = Statement(
		"SELECT (queen.$1($2, timer_key, $3, delay => '0', partition => partition, headers => headers)).verdict$4",
		is_bytes ? Sql("schedule_bytes") : Sql("schedule"), plan.queue, is_bytes ? Sql("payload") : Sql("message"),
		from_timer(plan, key));
	/* "scheduled" means that the timer has fired meanwhile, and this second one is rolled back if it can be */
	plan.judge = [key, is_committed = plan.connection.spans_cluster()](const Result &result) {
		if (is_committed && !result.empty() && result.value().view() == "scheduled")
			return Outcome{false, "The timer has just fired or been cancelled, and its message is sent all the same.",
						   1};
		if (result.empty() || result.value().view() == "scheduled")
			return unchanged(no_timer(key));
		if (result.value().view() == "too_late")
			return unchanged(being_delivered);
		return changed(1, "The timer " + in_quotes(key) + " is due now.");
	};
}

void
plan_cancel_timer(Plan &plan)
{
	plan.title = "Cancel a timer of queue " + in_quotes(plan.queue);
	plan.verb = "Cancel the timer";
	plan.effect = "Its message will never be delivered. This cannot be undone.";
	cancel(plan, false);
}

void
plan_run_cron(Plan &plan)
{
	const std::string key = plan.required("timer");
	const Result rule = look_at(plan, key, true);

	plan.title = "Run a cron rule of queue " + in_quotes(plan.queue) + " now";
	plan.verb = "Run now";
	if (!rule.empty() && rule[0]["next_at"].is_null())
		plan.obstacle = "The rule is paused. Resume it first.";
	if (!plan.obstacle.empty())
		return;
	if (is_job(plan, rule[0]["message_id"].text()))
	{
		plan.effect =
			"The rule's next job runs now instead of at its time, and the rule goes on with the one after it. "
			"This cannot be undone.";
		/* the rule has a new next job after each run, so that repeating would use up its times one by one */
		plan.parameters.try_emplace("id", rule[0]["message_id"].text());
		if (plan.required("id") != rule[0]["message_id"].text())
			plan.obstacle = "The rule has run meanwhile.";
		return run_as_job(plan, plan.required("id"));
	}
	plan.effect = "The rule's message is sent once more, without the header queen_cron. Its next time stays as it is. "
				  "This cannot be undone.";
	plan.statement = plan.call(rule[0]["message"].is_null() ? Sql("push_bytes") : Sql("push"))
						 .sql(rule[0]["message"].is_null() ? Sql(", payload") : Sql(", message"))
						 .sql(", partition, headers)")
						 .append(from_rule(plan, key));
	plan.judge = [key](const Result &pushed) {
		return pushed.empty() ? unchanged(no_rule(key))
							  : changed(1, "The rule's message was sent with the id " + pushed.value().text() + ".");
	};
}

void
plan_pause_or_resume_cron(Plan &plan)
{
	const bool pauses = plan.action == "pause-cron";
	const std::string key = plan.required("timer");

	plan.title = fmt::format("{} a cron rule of queue {}", pauses ? "Pause" : "Resume", in_quotes(plan.queue));
	plan.verb = pauses ? "Pause the rule" : "Resume the rule";
	plan.effect = pauses ? "It sends nothing until it is resumed, even if a deployment declares it again."
						 : "It goes on with its next time. The runs in between are not made up.";
	if (plan.is_preview)
		look_at(plan, key, true);
	plan.statement = plan.call(pauses ? Sql("pause_cron") : Sql("resume_cron")).sql(", $1)", key);
	plan.judge = [=](const Result &result) {
		if (result.value().view() == "absent")
			return unchanged(no_rule(key));
		if (result.value().view() == "kept")
			return Outcome{true,
						   fmt::format("The cron rule {} is {} paused.", in_quotes(key), pauses ? "already" : "not")};
		return changed(1, fmt::format("{} the cron rule {}.", pauses ? "Paused" : "Resumed", in_quotes(key)));
	};
}

void
plan_remove_cron(Plan &plan)
{
	plan.title = "Remove a cron rule of queue " + in_quotes(plan.queue);
	plan.verb = "Remove the rule";
	plan.effect =
		"The rule sends no more messages; those that it has sent stay. To undo this, you must declare it again.";
	cancel(plan, true);
}

} // namespace queen::cli
