/*
 * job_actions.cpp: cancelling, running and signalling the jobs of a work queue.
 */
#include <fmt/format.h>
#include <fmt/ranges.h>

#include "actions/plan.h"
#include "output/units.h"
#include "queries/messages.h"

namespace queen::cli
{

namespace
{

constexpr size_t most_named_jobs = 5;
constexpr std::int64_t most_held_jobs = 5000;
constexpr const char *all_moved_on = "The jobs have run or ended meanwhile.";
constexpr const char *cancel_effect =
	"A cancelled job is not delivered again, except to clean up if it has asked for that. "
	"A dead one loses its dead letter. This cannot be undone.";

/* "SELECT queen.FUNCTION(queue, id ARGUMENTS)", with a row for each job in their order. */
Statement
for_each_job(const Plan &plan, Sql function, const std::vector<std::string> &ids, const Statement &arguments)
{
	Statement statement = plan.call(function).sql(", ");

	if (ids.size() == 1)
		return statement.sql("$1$2)", ids[0], arguments);
	return statement.sql("id").append(arguments).sql(") FROM unnest($1::uuid[]) id", ids);
}

/* What the answer of cancel_job or run_job says about a job that it has left alone. */
std::string
left_alone(const std::string &id, std::string_view verdict)
{
	if (verdict == "running")
		return fmt::format("Job {} is running.", id);
	if (verdict == "dead")
		return fmt::format("Job {} is dead again, because a job that it needs is gone.", id);
	if (verdict == "finished")
		return fmt::format("Job {} has already finished.", id);
	return fmt::format("There is no job {}: it has finished, or the id is wrong.", id);
}

bool
is_change(std::string_view verdict)
{
	return verdict != "running" && verdict != "finished" && verdict != "absent" && verdict != "dead";
}

/* say gets the jobs that were changed, as the subject of a sentence, and whether that is a plural. */
Outcome
judge_jobs(const Result &verdicts, const std::vector<std::string> &ids,
		   const std::function<std::string(const std::string &, bool)> &say)
{
	std::string reasons;
	size_t missed = 0;

	for (int i = 0; i < verdicts.size(); i++)
		if (!is_change(verdicts[i][0].view()) && ++missed <= most_named_jobs)
			reasons += " " + left_alone(ids.at(i), verdicts[i][0].view());
	if (missed > most_named_jobs)
		reasons += fmt::format(" It was also too late for {} more.", missed - most_named_jobs);

	const auto done = static_cast<std::int64_t>(ids.size() - missed);

	if (done == 0)
		return unchanged(reasons.substr(1));
	if (missed > 0)
		return {false, say(fmt::format("Only {} of {} jobs", done, ids.size()), done > 1) + reasons, done};
	return changed(done, say(done == 1 ? "Job " + ids[0] : counted(done, "job"), done > 1));
}

Result
look_at_job(Plan &plan, const std::string &id)
{
	Result job = plan.connection.run("SELECT state, message, payload, last_error, wait_detail, finished_at IS NOT NULL "
									 "AND state <> 'dead' AS has_ended, $1 AS type FROM queen.get_job($2, $3)",
									 queries::job_type, plan.queue, id);

	plan.touch(1, "job");
	if (job.empty())
	{
		plan.obstacle = left_alone(id, "absent");
		plan.touch(0, "job");
		return job;
	}
	plan.facts.push_back({"Job", id});
	plan.tell("Type", job[0]["type"]);
	plan.tell("State", job[0]["state"]);
	if (job[0]["state"].view() == "waiting")
		plan.tell("Why", job[0]["wait_detail"]);
	plan.tell("Message", job[0]["message"]);
	plan.tell("Payload", job[0]["payload"]);
	plan.tell_error("Last error", job[0]["last_error"]);
	if (job[0]["has_ended"].boolean())
	{
		plan.obstacle = left_alone(id, "finished");
		plan.touch(0, "job");
	}
	return job;
}

Statement
from_jobs_in(const Plan &plan, const std::vector<std::string> &ids, Sql states)
{
	return Statement(" FROM unnest($1::uuid[]) id, queen.get_job($2, id) WHERE state IN $3", ids, plan.queue, states);
}

void
count_jobs_in(Plan &plan, const std::vector<std::string> &ids, Sql states)
{
	const Statement from = from_jobs_in(plan, ids, states);
	const auto found = plan.look(Statement("SELECT count(*) $1", from));

	if (found)
		plan.touch(found->value().integer(), "job");
	else
		plan.touches = "up to " + counted(static_cast<std::int64_t>(ids.size()), "job");
	plan.take_sample(
		[&](std::int64_t max_rows) { return Statement("SELECT *, last_error AS error $1 LIMIT $2", from, max_rows); });
}

/* The argument for a job that a worker has. */
Statement
ask_force(Plan &plan, bool may_be_running)
{
	plan.destroys = true;
	if (may_be_running)
		return plan.ask_flag("force", "Revoke the lease of a running job, and skip any cleanup",
							 "Otherwise its worker may still complete it, and a job with cancellable steps cleans up.");
	return plan.flag("force") ? Statement(", force => true") : Statement();
}

/* The filters as arguments of queen.count_jobs. After a confirmation, they select only what it has counted. */
Statement
criteria_of(const Plan &plan, const std::string &states, bool in_flows = false)
{
	const OptionalText shown = plan.optional("shown_ids");
	queries::MessageSelection content =
		shown ? queries::MessageSelection{.headers = R"({"queen_ids": "{)" + *shown + "}\"}"}
			  : queries::content_selection(plan.connection, plan.parameters);

	content.is_in_flow = in_flows;
	if (shown)
		return Statement(", state => $1$2", states, content.content_arguments());
	content.cause = plan.optional("cause");
	return Statement(", state => $1, key => $2$3, priority => $4", states, plan.optional("key"),
					 content.content_arguments(), priority_of(plan));
}

void
tell_filters(Plan &plan)
{
	for (const char *filter :
		 {"type", "search", "state", "key", "containing", "headers", "matching", "cause", "error", "priority"})
		if (const OptionalText value = plan.optional(filter))
			plan.tell_filter(filter, *value);
}

/*
 * Jobs enter and leave a selection by state or error by the second. A few are held by their ids, through their next attempts.
 * Of more, those that run meanwhile are left alone. Returns how many may join all the same.
 */
std::int64_t
hold_changing(Plan &plan, const std::string &states)
{
	const auto few = plan.look(Statement(
		"SELECT count(*), string_agg(message_id::text, ',') $1",
		plan.from_jobs(
			criteria_of(plan, states).named("max_rows", most_held_jobs + 1).named("max_examined", INT32_MAX))));

	if (few && few->value().integer() <= most_held_jobs)
	{
		if (few->value().integer() > 0)
			plan.parameters["shown_ids"] = (*few)[0][1].text();
		return 0;
	}

	/* no time tells when such an attempt has failed, so the bound cannot leave it out */
	const auto found = plan.look(Statement("SELECT count FROM queen.count_jobs($1, 'running')", plan.queue));
	const std::int64_t running = found ? found->value().integer() : 0;

	plan.effect += " Jobs that run again before you confirm are left alone; pause the queue to get all.";
	if (running > 0)
		plan.effect += fmt::format(" Up to {} that are running now may then match too.", human_count(running));
	return running;
}

/* Shows the jobs in these states that match, and returns the criteria. */
Statement
look_at_matching(Plan &plan, std::string states, bool cancels)
{
	const bool is_changing = plan.optional("state") || plan.optional("cause") || plan.optional("error");
	const std::int64_t joining =
		is_changing && plan.optional("as_of") && !plan.optional("stakes") ? hold_changing(plan, states) : 0;

	if (cancels && plan.optional("shown_ids") && states != "dead")
		states += ", ready, running, retrying";

	const Statement criteria = criteria_of(plan, states);

	plan.needs_consent = true;
	plan.touch_jobs(criteria);
	plan.stakes["jobs"] = plan.count ? std::optional(*plan.count + joining) : std::nullopt;
	if (plan.count == 0)
		plan.obstacle = "No job matches.";
	plan.sample_jobs(criteria);
	plan.warn_of_rules(criteria, {}, cancels);
	if (cancels)
		plan.warn_of_flows(plan.from_jobs(criteria_of(plan, states, true)), true);
	return criteria;
}

} // namespace

Result
look_at_job_to_run(Plan &plan, const std::string &id)
{
	Result job = look_at_job(plan, id);

	if (!job.empty() && job[0]["state"].view() == "running")
	{
		plan.obstacle = left_alone(id, "running");
		plan.touch(0, "job");
	}
	return job;
}

std::int64_t
warn_of_waits(Plan &plan, const std::vector<std::string> &ids)
{
	const std::int64_t waits =
		plan.connection.run("SELECT count(*) $1", from_jobs_in(plan, ids, "('waiting')")).value().integer();

	if (waits == 0)
		return 0;
	plan.needs_consent = true;
	plan.stakes["waits"] = waits;
	plan.effect =
		fmt::format("This ends the wait of {} as timed out. Such a job goes on without the jobs, the signal or the "
					"rest of the sleep that it waits for. This cannot be undone.",
					counted(waits, "waiting job"));
	return waits;
}

Outcome
judge_run_jobs(const Result &verdicts, const std::vector<std::string> &ids, const OptionalText &delay,
			   std::int64_t waits)
{
	std::int64_t in_need = 0;

	for (const Row verdict : verdicts)
		in_need += verdict[0].view() == "waiting" ? 1 : 0;

	Outcome outcome = judge_jobs(verdicts, ids, [&](const std::string &jobs, bool plural) {
		if (in_need > 0)
			return plural ? fmt::format("{} will run, {} of them after other jobs.", jobs, in_need)
						  : jobs + " waits again for the jobs that it needs.";
		return delay ? fmt::format("{} will be ready to run {}.", jobs, when_text(delay))
					 : fmt::format("{} {} ready to run.", jobs, plural ? "are" : "is");
	});

	if (waits > 0 && outcome.count > 0)
		outcome.sentence +=
			fmt::format(" This has ended {} as timed out.", ids.size() == 1 ? "its wait" : counted(waits, "wait"));
	return outcome;
}

void
plan_cancel_job(Plan &plan)
{
	const std::vector<std::string> ids = plan.ids();
	bool may_be_running = true;

	plan.title = fmt::format("Cancel {} of queue {}", ids.size() == 1 ? "a job" : "jobs", in_quotes(plan.queue));
	plan.effect = cancel_effect;
	if (ids.size() > 1)
		count_jobs_in(plan, ids, "('scheduled', 'ready', 'running', 'retrying', 'waiting', 'dead')");
	else if (plan.is_preview)
	{
		const Result job = look_at_job(plan, ids[0]);

		may_be_running = !job.empty() && job[0]["state"].view() == "running";
	}
	plan.warn_of_rules(Statement(), ids, true);
	plan.warn_of_flows(from_ids(ids), true);
	plan.statement = for_each_job(plan, "cancel_job", ids, ask_force(plan, may_be_running));
	plan.verb = ids.size() == 1 ? "Cancel the job" : "Cancel the jobs";
	plan.judge = [ids](const Result &verdicts) {
		std::int64_t running = 0;

		for (const Row verdict : verdicts)
			running += verdict[0].view() == "cancelling" ? 1 : 0;
		return judge_jobs(verdicts, ids, [&](const std::string &jobs, bool plural) {
			if (running > 0 && ids.size() == 1)
				return jobs + " is being cancelled. A worker may still complete it, or run its cleanup.";
			return fmt::format("{} {} cancelled.", jobs, plural ? "were" : "was") +
				   (running > 0 ? fmt::format(" Workers may still complete {} of them.", running) : "");
		});
	};
}

void
plan_cancel_jobs(Plan &plan)
{
	const std::string states = plan.optional("state").value_or("scheduled, ready, running, retrying, dead, waiting");

	tell_filters(plan);
	if (!plan.flag("all") && plan.facts.empty())
		throw UsageError("no jobs are selected", "Give their ids or a filter, or select all of them explicitly.");
	plan.title =
		fmt::format("Cancel {} jobs of queue {}", plan.facts.empty() ? "all" : "the matching", in_quotes(plan.queue));
	plan.effect = cancel_effect;

	const Statement criteria = look_at_matching(plan, states, true);

	plan.statement = plan.call("cancel_jobs").append(criteria).append(ask_force(plan, true)).sql(")");
	plan.verb = "Cancel the jobs";
	plan.judge = [](const Result &result) {
		const std::int64_t count = result.value().integer();

		return count == 0 ? unchanged(all_moved_on) : changed(count, "Cancelled " + counted(count, "job") + ".");
	};
}

void
plan_run_job(Plan &plan)
{
	const std::vector<std::string> ids = plan.ids();
	const OptionalText delay = plan.ask_delay();

	plan.title = fmt::format("Run {} of queue {}", ids.size() == 1 ? "a job" : "jobs", in_quotes(plan.queue));
	plan.verb = "Run";
	plan.effect = "A job keeps its id, and a dead one gets fresh attempts. A pause or a limit still holds it back. "
				  "Until a worker takes it, you can give it another time.";
	if (ids.size() > 1)
		count_jobs_in(plan, ids, "('scheduled', 'ready', 'retrying', 'waiting', 'dead')");
	else if (plan.is_preview)
		look_at_job_to_run(plan, ids[0]);
	plan.warn_of_rules(Statement(), ids, false);
	plan.statement =
		for_each_job(plan, "run_job", ids, Statement(", delay => $1, priority => $2", delay, priority_of(plan)));
	plan.judge = [ids, delay, waits = warn_of_waits(plan, ids)](const Result &verdicts) {
		return judge_run_jobs(verdicts, ids, delay, waits);
	};
}

void
plan_run_jobs(Plan &plan)
{
	const std::string state = plan.required("state");

	tell_filters(plan);

	const OptionalText delay = plan.ask_delay();

	if (state != "scheduled" && state != "retrying" && state != "scheduled, retrying")
		throw UsageError("invalid state " + in_quotes(state), "It must be scheduled or retrying.");
	plan.title = fmt::format("Run the matching jobs of queue {}", in_quotes(plan.queue));
	plan.verb = "Run";
	plan.effect = "These jobs lose the times at which they were due. A pause or a limit still holds them back.";
	if (plan.optional("cause"))
		plan.effect += " Only jobs that have failed before match.";
	else if (state != "retrying")
		plan.effect += " Scheduled ones include timers.";

	const Statement criteria = look_at_matching(plan, state, false);

	plan.statement =
		Statement("SELECT count(*) FILTER (WHERE queen.run_job(queue, message_id, delay => $1) IN ('ready', "
				  "'scheduled')) $2",
				  delay, plan.from_jobs(criteria));
	plan.judge = [delay](const Result &result) {
		const std::int64_t count = result.value().integer();

		return count == 0 ? unchanged(all_moved_on)
						  : changed(count, fmt::format("{} can run {}.", counted(count, "job"), when_text(delay)));
	};
}

/* It does not look at the job, which a producer may not do by its dedup key. */
void
plan_signal(Plan &plan)
{
	const OptionalText key = plan.optional("dedup_key");
	const std::string target = key ? *key : plan.required("id");
	const std::string job = key ? "job with the dedup key " + in_quotes(target) : "job " + target;
	const std::string signal = "signal " + in_quotes(plan.required("step"));
	std::vector<std::string> options;

	for (const char *option : {"keep", "missing_ok"})
		if (plan.flag(option))
			options.push_back(fmt::format(R"("{}": true)", option));
	plan.title = fmt::format("Send {} to the {} in queue {}", signal, job, in_quotes(plan.queue));
	plan.verb = "Send";
	plan.effect = "The job goes on as soon as it waits for this signal. This cannot be undone.";
	const OptionalText value = plan.ask({"value", "Value", "", "JSON, which the job gets. It may be blank."});

	plan.statement =
		Statement("SELECT queen.$1($2, $3, step => $4, result => $5, options => $6)",
				  key ? Sql("signal_by_key") : Sql("signal_job"), plan.queue, target, plan.required("step"), value,
				  options.empty() ? std::nullopt : OptionalText(fmt::format("{{{}}}", fmt::join(options, ", "))));
	plan.judge = [job, signal](const Result &result) {
		const std::string verdict = result.value().text();

		if (verdict == "signalled")
			return changed(1, fmt::format("Sent {} to the {}.", signal, job));
		if (verdict == "kept")
			return changed(1, fmt::format("Kept {} for the next wait of the {}.", signal, job));
		if (verdict != "too_late")
			return Outcome{true, fmt::format("There is no unfinished {}.", job)};

		Outcome outcome = unchanged(fmt::format("The {} already has {}, or its wait has timed out.", job, signal));

		outcome.status = ExitStatus::too_late;
		return outcome;
	};
}

} // namespace queen::cli
