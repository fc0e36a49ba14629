/*
 * leases.cpp: what the worker holds on one server. See leases.h.
 */
#include "worker/leases.h"

#include <fmt/format.h>

#include "worker/signature.h"

namespace queen::cli
{

namespace
{

constexpr Milliseconds locked_interval(250);
constexpr std::chrono::minutes request_time_limit(1);

/* The lease runs from some moment after sent. The last tenth is the margin for killing the work. */
void
hold(Task &task, Clock::time_point sent, Milliseconds lease_time)
{
	task.held_until = sent + lease_time * 9 / 10;
	task.heartbeat_at = sent + std::min(task.delivery.heartbeat_interval, lease_time / 3);
}

bool
is_held(const Task &task)
{
	return !task.is_lost && Clock::now() < task.held_until.load();
}

void
put_off_verdict(Task &task)
{
	task.report_at = Clock::now() + retry_pause(++task.refusals);
}

const char *
outcome_of(const Task &task, const std::string &status)
{
	if (status == "done")
		return task.verdict.kind == Verdict::completed ? "completed" : "returned";
	if (status == "dead")
		return "dead";
	if (status == "retrying")
		return "failed";
	return status == "lost" && task.is_in_doubt ? "unknown" : "lost";
}

} // namespace

Leases::Leases(const Server &server, Slots &slots, std::function<void(const Task &, const char *outcome)> on_end)
	: server_(server), slots_(slots), on_end_(std::move(on_end))
{
}

Task &
Leases::add(Delivery delivery, Clock::time_point sent)
{
	const WorkerOptions &options = server_.options;
	Task &task = tasks_.emplace_back();

	if (options.timeout)
		delivery.time_limit = *options.timeout;
	else if (options.posts_to_url && delivery.time_limit.count() == 0)
		delivery.time_limit = request_time_limit;
	/* A corrected message gets a new key. One from before the update keeps the key that an endpoint may have seen. */
	if (!delivery.is_before_update || options.derived_keys_before_update)
		delivery.idempotency_key = uuid_of_digest(delivery.idempotency_key + delivery.body);
	delivery.wants_result =
		delivery.is_job() && (options.results == "all" || (options.results == "needed" && delivery.is_needed));
	task.delivery = std::move(delivery);
	task.taken_at = sent;
	hold(task, sent, task.delivery.lease_time);
	return task;
}

bool
Leases::has_only_new_verdicts() const
{
	return !empty() && std::all_of(tasks_.begin(), tasks_.end(), [](const Task &task) {
		return task.is_decided && task.report_at == Clock::time_point();
	});
}

std::vector<Report>
Leases::due(Alarm &alarm, bool all_heartbeats)
{
	std::vector<Report> reports;
	std::vector<Report> heartbeats;
	bool any_is_due = all_heartbeats;
	bool has_refused = false;

	for (Task &task : tasks_)
	{
		const Task::Turn turn = task.turn;

		/* one verdict can fail the whole statement, as when a large message outlasts a statement_timeout */
		if (task.is_decided && alarm.is_due(task.report_at) &&
			(task.refusals == 0 || !std::exchange(has_refused, true)))
			reports.push_back({&task, Report::verdict});
		if (std::exchange(task.reported_turn, turn) != turn && turn != Task::may_start)
			task.heartbeat_at = {};
		if (task.progress.collect(alarm))
			task.heartbeat_at = {};
		/* a heartbeat ends a cancelled job that could still be completed, so a verdict has one only if it is held up */
		if (!is_held(task) || (task.is_decided && task.report_at == Clock::time_point()))
			continue;
		any_is_due |= alarm.is_due(task.heartbeat_at);
		/* those that are nearly due go along, so that all come to share few statements */
		if (all_heartbeats || task.heartbeat_at <= Clock::now() + task.delivery.heartbeat_interval / 2)
			heartbeats.push_back({&task, turn == Task::waits ? Report::unstarted : Report::heartbeat});
	}
	if (any_is_due)
		reports.insert(reports.end(), heartbeats.begin(), heartbeats.end());
	return reports;
}

void
Leases::note_answers(const std::vector<Report> &reports, const std::vector<Answer> &answers, Clock::time_point sent)
{
	for (size_t i = 0; i < reports.size(); i++)
		if (reports[i].kind == Report::verdict)
			note_verdict(*reports[i].task, answers.at(i));
		else if (reports[i].task->outcome == nullptr)
			note_heartbeat(reports[i], answers.at(i), sent);
	sweep();
}

void
Leases::note_verdict(Task &task, const Answer &answer)
{
	if (!answer.error.empty() && answer.status != "locked" && task.refusals == 0)
		server_.warn(
			fmt::format("the server refused the outcome of message {}: {}", task.delivery.message_id, answer.error));
	if (answer.status == "locked")
		task.report_at = Clock::now() + locked_interval;
	/* once the cause is fixed, the work need not be repeated */
	else if (answer.status == "invalid" && is_held(task) && !slots_.is_stopping())
		put_off_verdict(task);
	else
		task.outcome = outcome_of(task, answer.status);
}

void
Leases::note_heartbeat(const Report &report, const Answer &answer, Clock::time_point sent)
{
	Task &task = *report.task;

	if (answer.status == "locked")
	{
		task.heartbeat_at = Clock::now() + locked_interval;
		return;
	}
	if (answer.status != "held")
	{
		if (!answer.error.empty())
			server_.warn(
				fmt::format("could not extend the lease of message {}: {}", task.delivery.message_id, answer.error));
		task.is_lost = true;
		task.interrupt(task.delivery.is_job() ? "the job was cancelled, or its delivery has ended" : lease_was_lost);
		/* the partition may be with another worker already, so there is no time for SIGTERM */
		if (!task.delivery.is_job())
			task.held_until = sent;
	}
	else if (is_held(task))
	{
		hold(task, sent, answer.lease_time);
		task.progress.unsent.clear();
		if (report.kind == Report::heartbeat)
			task.turn = Task::may_start;
	}
	slots_.notify(task);
}

void
Leases::note_failure(const std::vector<Report> &reports, const Error &error)
{
	for (const auto &[task, kind] : reports)
		if (kind == Report::verdict && error.status == ExitStatus::no_connection)
			task->is_in_doubt = true;
		else if (kind == Report::verdict && error.sqlstate == "57014")
			put_off_verdict(*task);
}

void
Leases::drop_lost()
{
	const bool has_left = server_.has_left();

	for (Task &task : tasks_)
		if (task.is_decided && (task.is_lost || has_left))
			task.outcome = outcome_of(task, "lost");
	sweep();
}

void
Leases::sweep()
{
	tasks_.remove_if([&](const Task &task) {
		if (task.outcome != nullptr)
			on_end_(task, task.outcome);
		return task.outcome != nullptr;
	});
}

} // namespace queen::cli
