/*
 * symptom_texts.cpp: what the problems of queues say. See symptoms.h.
 *
 * Raises. Locks: only tables. Runs in backends, also on a standby.
 */
#include "limits/holds.h"
#include "log/catalog/partitions.h"
#include "log/segments/cursors.h"
#include "monitor/symptoms.h"
#include "monitor/visible_errors.h"
#include "server/calls/json.h"
#include "server/calls/uuids.h"
#include "workqueue/flows/job_finder.h"
#include "workqueue/stats/type_notes.h"

namespace queen
{

namespace
{

/* A mistyped name is a common reason for a missing consumer. */
const char *
missing_queue_remark(const ProblemSearch *search, const Case &it)
{
	const TimestampTz now = GetCurrentTimestamp();
	QueueRow row;

	for (const MissingQueue &missing : search->attendance.consumers.missing)
		if (memcmp(&missing.tenant, &it.queue.tenant, UUID_LEN) == 0 && missing.consumer.attends(now, false) &&
			search->sees(&missing.tenant, missing.name) &&
			!queue_find(&missing.tenant, name_from_cstring(missing.name), &row))
			return psprintf(" A consumer asks for queue \"%s\", which does not exist.", missing.name);
	return "";
}

/* How the consumers of a backlog are doing. */
const char *
progress_remark(const Case &it, const Trend &trend)
{
	if (trend.watched_since == 0 || it.consumers == consumers_unknown)
		return "";
	return psprintf(" With %s, %.0f a minute are completed and %.0f fail, while %.0f arrive.",
					counted(it.consumers, "consumer"), trend.rates[trend_completed] * 60.0,
					trend.rates[trend_failed] * 60.0, it.queue.trend.rates[trend_added] * 60.0);
}

/* The usual hints would send the reader to workers and leases, which a handler's owner does not have. */
const char *
hint_for_handler(Rule rule, const Trend &trend, const char *otherwise)
{
	if (rule != Rule::stalled && rule != Rule::old_backlog && rule != Rule::lapsed_messages)
		return otherwise;
	if (trend.rates[trend_failed] > trend.rates[trend_completed])
		return "Most attempts of its handler fail. Look at their errors.";
	return "pg_stat_queen_handlers shows whether its handler runs, and since when. If it is too slow, let the function "
		   "take an array, or raise the option \"workers\".";
}

/* Which worker has been the last, and what has become of it. */
const char *
lost_worker_remark(const RosterEntry *worker)
{
	if (worker == nullptr)
		return "";
	return psprintf(" Its last worker, process %d on %s, has been %s for %s.", worker->profile.pid,
					json_string(worker->profile.host), worker->gone_at != 0 || worker->is_broken ? "gone" : "silent",
					duration_in_words(GetCurrentTimestamp() - worker->last_sign()));
}

/* The partition that has failed most often, and its error. */
const char *
worst_partition_remark(const QueueState &queue, const GroupState &group)
{
	const char *remark = "";
	PartitionTable partitions;
	PartitionRow partition;
	EraHandle cursors;
	Cursor cursor;

	if (!try_to_read({Table::log_partitions, Table::log_consumers, Table::log_cursors}))
		return remark;

	Snapshot snapshot = register_latest_snapshot();

	partition_table_open(&partitions, AccessShareLock);
	era_open_to_read(&cursors, &cursor_table);
	if (partition_find_by_id(&partitions, group.blocks.worst_id, &partition) &&
		era_seek(&cursors, {group.blocks.worst_id, group.group_id}, snapshot) == EraSeek::found)
	{
		cursor_read(&cursors, &cursor);
		remark = psprintf(
			" Partition %s has had %s.%s", json_string(partition.name),
			counted(group.blocks.worst_failures, "failed attempt"),
			error_remark(visible_error(&queue.tenant, queue.name,
									   cursor.last_error != nullptr ? text_to_cstring(cursor.last_error) : nullptr)));
	}
	era_close(&cursors);
	partition_table_close(&partitions);
	UnregisterSnapshot(snapshot);
	return remark;
}

/* "Job … of type …", with a predicate and its error. */
Problem
with_example(Problem problem, const Case &it, const JobTrouble &trouble, const char *predicate)
{
	const char *type = "";
	const char *error = nullptr;
	JobFinder finder;
	MessageRow row;

	if (try_to_read_jobs())
	{
		job_finder_open(&finder);
		if (job_is_queued(&finder, {it.queue.queue_id, trouble.example}))
		{
			message_row_read(finder.messages.slot, &row);
			if (const Name name = type_of_row(&row); name.data != nullptr)
				type = psprintf(" of type %s", json_string(name_to_cstring(name)));
			if (it.symptom.rule != Rule::long_running && it.symptom.rule != Rule::restarted_jobs)
				error = visible_error(&it.queue.tenant, it.queue.name,
									  slot_cstring(finder.messages.slot, message_col_last_error));
		}
		job_finder_close(&finder);
	}
	problem.message_id = trouble.example;
	problem.detail =
		psprintf("Job %s%s %s.%s%s", uuid_text(trouble.example), type, predicate, problem.detail, error_remark(error));
	return problem;
}

/* The times of messages and timers do not tell when they began to fail, nor those of dead letters when they were committed. */
int64
extent_of(const Symptom &symptom, const QueueState &queue)
{
	switch (symptom.rule)
	{
		case Rule::blocked_partitions:
		case Rule::jobs_keep_failing:
		case Rule::failing_timers:
			return symptom.count;
		case Rule::new_dead_letters:
		case Rule::unseen_dead_letters:
		case Rule::many_dead_letters:
			/* one more letter outweighs the step down from a warning to a notice */
			return 2 * queue.all_dead.count;
		default:
			return 0;
	}
}

} // namespace

Problem
problem_without_words(const Symptom &symptom, const QueueState &queue, const GroupState *group)
{
	return {.severity = symptom.severity,
			.code = rule_codes[(int) symptom.rule],
			.since = symptom.since == DT_NOEND ? 0 : symptom.since,
			.tenant = &queue.tenant,
			.queue = queue.name,
			.group = group != nullptr ? group->name : nullptr,
			.renewed_at = symptom.renewed_at,
			.extent = extent_of(symptom, queue),
			.causes = symptom.causes,
			.is_dismissed = symptom.is_dismissed};
}

Problem
put_into_words(const ProblemSearch *search, const Case &it)
{
	const Symptom &symptom = it.symptom;
	const bool is_group = symptom.group_id != 0;
	const Trend &trend = is_group ? it.group.trend : it.queue.trend;
	const bool has_handler = is_group ? it.group.has_handler : it.queue.has_handler;
	const char *noun = it.queue.kind == QueueKind::work ? "job" : "message";
	const char *subject = is_group ? psprintf("Group \"%s\" of queue \"%s\"", it.group.name, it.queue.name)
								   : psprintf("Queue \"%s\"", it.queue.name);
	const char *queue = quote_literal_cstr(it.queue.name);
	const char *place = is_group ? psprintf("%s, %s", queue, quote_literal_cstr(it.group.name)) : queue;
	const char *age = symptom.since == DT_NOEND ? "" : duration_in_words(it.collected_at - symptom.since);
	const char *messages = counted(symptom.count, noun);
	const char *backlog = symptom.count == 1 ? psprintf("1 %s has waited for %s.", noun, age)
											 : psprintf("%s are waiting, the oldest for %s.", messages, age);
	const char *remedy = it.queue.kind == QueueKind::work
							 ? "call queen.retry_dead"
							 : "replay from the first with queen.seek, which keeps the order of events";
	const auto problem = [&](const char *predicate, const char *detail, const char *hint) {
		Problem found = problem_without_words(symptom, it.queue, is_group ? &it.group : nullptr);

		found.message = psprintf("%s %s", subject, predicate);
		found.detail = detail;
		found.hint = has_handler ? hint_for_handler(symptom.rule, trend, hint) : hint;
		/* consumers are not collected, but read now */
		found.seen_at = symptom.rule == Rule::open_transaction ? 0 : it.collected_at;
		return found;
	};

	switch (symptom.rule)
	{
		case Rule::no_consumer:
			return problem(
				"has no consumer",
				psprintf("%s%s%s", backlog, lost_worker_remark(symptom.lost_worker), missing_queue_remark(search, it)),
				symptom.lost_worker != nullptr && symptom.lost_worker->pooled && symptom.lost_worker->gone_at == 0
					? "If its workers are running, their pooler may lack connections. Otherwise start them."
					: "Start its workers, and check that they ask for this name.");
		case Rule::stalled:
			return problem(
				psprintf("has completed nothing for %s", age),
				psprintf("It has a backlog of %s.%s", messages, progress_remark(it, trend)),
				psprintf("Its workers are stuck, or every attempt fails. queen.stat_consumers(%s) shows what "
						 "they hold, and since when.",
						 queue));
		case Rule::old_backlog:
			return problem("is behind", psprintf("%s%s", backlog, progress_remark(it, trend)),
						   trend.rates[trend_failed] > trend.rates[trend_completed]
							   ? "Most attempts fail. Look at their errors before you add workers."
							   : "Add workers, or make them faster.");
		case Rule::at_limit:
			return problem(trend.at_limit == Refusal::key_held ? "has a key that is held"
						   : trend.at_limit < Refusal::in_flight
							   ? psprintf("has keys at their %s", limit_name(trend.at_limit))
							   : psprintf("is at its %s", limit_name(trend.at_limit)),
						   backlog,
						   psprintf("More workers will not help. queen.list_limit_stats(%s) shows the limits that are "
									"reached; queen.%s changes them.",
									queue, trend.at_limit < Refusal::in_flight ? "configure_key" : "configure"));
		case Rule::unused_group:
			return problem("has never completed a message",
						   psprintf("%s The group keeps messages from being deleted.", backlog),
						   psprintf("Start its workers. If its name is a typing error or nobody needs it, call "
									"queen.unsubscribe(%s).",
									place));
		case Rule::paused:
			return problem(it.queue.paused && is_group ? "gets nothing, because the queue is paused" : "is paused",
						   backlog, psprintf("queen.resume(%s) resumes it.", it.queue.paused ? queue : place));
		case Rule::open_transaction:
			return problem("is held up by an open transaction",
						   psprintf("Process %d has taken %s, and has not committed for %s.", symptom.pid, messages,
									duration_in_words(GetCurrentTimestamp() - symptom.since)),
						   psprintf("If it is stuck, end it with pg_terminate_backend(%d). What it has taken is then "
									"delivered again.",
									symptom.pid));
		case Rule::blocked_partitions:
			return problem(
				psprintf("has %s", counted(symptom.count, "blocked partition")),
				psprintf("A partition waits until its failing message succeeds or is skipped.%s%s",
						 it.group.gauges.blocked > 0
							 ? psprintf(" That holds up %s.", counted(it.group.gauges.blocked, noun))
							 : "",
						 worst_partition_remark(it.queue, it.group)),
				psprintf(
					"queen.list_blocked(%s) shows the errors. Fix their cause and call queen.retry_blocked(%s), or pass over a message with queen.skip.",
					queue, place));
		case Rule::lapsed_messages:
			return problem(psprintf("has %s that wait for another delivery", messages),
						   "Their consumers have died or took longer than the lease, or too few take the retries.",
						   is_group ? "Take fewer messages at a time, call queen.extend_all, or raise lease_time."
									: "Take fewer jobs at a time, call queen.change_visibility, or raise "
									  "visibility_timeout.");
		case Rule::jobs_keep_failing:
			return with_example(problem(psprintf("has %s that keep%s failing", messages, symptom.count == 1 ? "s" : ""),
										"", hint_for_retrying(it.queue.name)),
								it, it.queue.troubles.failing,
								psprintf("has failed %s", counted(it.queue.troubles.failing.worst, "time")));
		case Rule::restarted_jobs:
			return with_example(
				problem(
					psprintf("has %s that %s restarted", messages, symptom.count == 1 ? "keeps being" : "keep being"),
					" Each time, it starts from the beginning.",
					"Raise the worker's stop timeout, make it quiet before a deployment, or divide the job into steps."),
				it, it.queue.troubles.restarted,
				psprintf("was interrupted by %s of its worker", counted(it.queue.troubles.restarted.worst, "stop")));
		case Rule::long_running:
			if (is_group)
				return problem(
					psprintf("has been working on one message for %s", age),
					"Its lease is extended, and the rest of its partition waits.",
					psprintf("queen.stat_consumers(%s) shows who holds it. If that worker hangs, restart it.", queue));
			return with_example(
				problem(
					psprintf("has %s that may hang", messages),
					it.queue.troubles.holds_up_flow ? " A flow cannot go on meanwhile." : "",
					"If its worker has died, it will run again by itself. Otherwise restart the worker, or cancel it. "
					"The option time_limit ends such jobs. If it is healthy, let it report its progress."),
				it, it.queue.troubles.overdue,
				psprintf("has been running for %s, far longer than usual",
						 duration_in_words(it.queue.troubles.overdue.worst)));
		case Rule::postponed_jobs:
			return with_example(problem(psprintf("has %s that %s postponed", messages,
												 symptom.count == 1 ? "keeps being" : "keep being"),
										"", hint_for_postponed(it.queue.name)),
								it, it.queue.troubles.put_off, psprintf("was enqueued %s ago", age));
		case Rule::unseen_dead_letters:
			return problem(
				psprintf("has %s", counted(symptom.count, "dead letter")),
				psprintf("The last %s died %s ago, and nobody has retried or deleted it.", noun,
						 duration_in_words(GetCurrentTimestamp() - it.queue.all_dead.last)),
				psprintf("queen.list_dead_causes(%s) groups their errors. Fix the cause, and %s. To keep them "
						 "as they are, call queen.dismiss_problem(%s, 'unseen_dead_letters').",
						 queue, remedy, queue));
		case Rule::late_timers:
			return problem(psprintf("has %s", counted(symptom.count, "late timer")),
						   psprintf("The first has been due for %s.", age),
						   "queen.status() says whether timers fire. If they do, more are due than can be delivered, "
						   "or an open transaction has locked them.");
		case Rule::failing_timers:
			return problem(psprintf("has %s that could not be delivered", counted(symptom.count, "timer")),
						   psprintf("The first has been due for %s. They are tried again.", age),
						   psprintf("queen.list_timers(%s) shows the reason in last_error.", queue));
		case Rule::new_dead_letters:
			return problem(
				psprintf("has %s", counted(symptom.count, "new dead letter")),
				psprintf("The last %s died %s ago.", noun,
						 duration_in_words(GetCurrentTimestamp() - it.queue.new_dead.last)),
				psprintf("queen.list_dead_causes(%s) groups their errors. Fix the cause, and %s.", queue, remedy));
		case Rule::expired_jobs:
			return problem("has jobs that expired before they were done",
						   psprintf("The time to live of the last one ended %s ago.",
									duration_in_words(GetCurrentTimestamp() - trend.last[trend_expired])),
						   "Add workers, or raise message_ttl. The option on_expiry decides whether such jobs are kept "
						   "as dead letters.");
		case Rule::retrying_jobs:
			return problem(psprintf("has %s that wait for a retry", messages),
						   "Fewer have succeeded since its counters began.", hint_for_retrying(it.queue.name));
		case Rule::many_dead_letters:
			return problem(psprintf("has %s", counted(symptom.count, "dead letter")),
						   "They stay until they are retried or deleted, unless dead_retention is set.",
						   psprintf("queen.list_dead_causes(%s) groups their errors. Call queen.delete_dead, or %s.",
									queue, remedy));
	}
	pg_unreachable();
}

} // namespace queen
