/*
 * queue_problems.cpp: the rules for the problems of queues, and their texts. See queue_problems.h.
 *
 * The thresholds are those of monitoring/queen_alerts.yaml. One pass over the published rows finds the symptoms; only
 * those that are returned are checked against the tables and put into words.
 *
 * Raises. Locks: AccessShareLock on the queues and groups; those of published.cpp. Runs in backends, also on a standby.
 */
#include "monitor/queue_problems.h"

#include <algorithm>

#include "limits/holds.h"
#include "log/catalog/groups.h"
#include "monitor/attendance.h"
#include "server/rights/rights.h"

namespace queen
{

namespace
{

constexpr int64 old_after = 10 * USECS_PER_MINUTE;
constexpr int64 stalled_after = 15 * USECS_PER_MINUTE;
constexpr int64 many_lapsed = 100;
constexpr int64 many_retrying = 10;
constexpr int64 many_dead = 1000;

/* Within a severity, this is their order. Those up to `paused` are about a backlog, which has at most one of them. */
enum class Rule : uint8
{
	no_consumer,
	stalled,
	old_backlog,
	at_limit,
	unused_group,
	paused,
	open_transaction,
	blocked_partitions,
	lapsed_messages,
	retrying_jobs,
	late_timers,
	failing_timers,
	new_dead_letters,
	expired_jobs,
	many_dead_letters,
};

constexpr const char *codes[] = {"no_consumer",		 "stalled",		  "old_backlog",	  "at_limit",
								 "unused_group",	 "paused",		  "open_transaction", "blocked_partitions",
								 "lapsed_messages",	 "retrying_jobs", "late_timers",	  "failing_timers",
								 "new_dead_letters", "expired_jobs",  "many_dead_letters"};
static_assert(lengthof(codes) == (int) Rule::many_dead_letters + 1);

struct Symptom
{
	Severity severity;
	Rule rule;
	int32 pid;
	TimestampTz since; /* DT_NOEND: unknown */
	int64 count;
	int64 queue_id;
	int64 group_id;

	/* For a heap: is it less urgent? */
	bool
	operator<(const Symptom &other) const
	{
		if (severity != other.severity)
			return severity > other.severity;
		if (rule != other.rule)
			return rule > other.rule;
		if (since != other.since)
			return since > other.since;
		if (count != other.count)
			return count < other.count;
		return queue_id != other.queue_id ? queue_id > other.queue_id : group_id > other.group_id;
	}
};

struct ProblemSearch
{
	FunctionCallInfo fcinfo;
	const pg_uuid_t *tenant;
	bool sees_all_queues;
	Attendance attendance;
	const LocalArray<Problem> *others;
	LocalArray<Symptom> symptoms;

	bool
	sees(const pg_uuid_t *of, const char *queue) const
	{
		return (tenant == nullptr || memcmp(tenant, of, UUID_LEN) == 0) &&
			   (sees_all_queues || may_use_queue(fcinfo, Right::admin, name_from_cstring(queue)));
	}
};

/* ---- the rules ---- */

/* Of a work queue, or of a group. */
void
examine_backlog(ProblemSearch *search, const PublishedRows &rows, const QueueState &queue, const GroupState *group)
{
	const Gauges &gauges = group != nullptr ? group->gauges : queue.total;
	const Trend &trend = group != nullptr ? group->trend : queue.trend;
	const auto add = [&](Severity severity, Rule rule, TimestampTz since, int64 count) {
		search->symptoms.append(
			{severity, rule, 0, since, count, queue.queue_id, group != nullptr ? group->group_id : 0});
	};
	const auto has_lasted = [&](TimestampTz since, int64 time) { return since <= rows.now - queue.delay - time; };

	if (group != nullptr && gauges.blocked > 0 && group->blocks.long_ones > 0)
		add(Severity::warning, Rule::blocked_partitions, group->blocks.oldest, group->blocks.long_ones);
	if (gauges.ready == 0)
		return;
	if (queue.paused || (group != nullptr && group->paused))
	{
		add(Severity::notice, Rule::paused, gauges.oldest_ready, gauges.ready);
		return;
	}
	/* a limit holds retries back, too */
	if (gauges.lapsed > many_lapsed && trend.lapsed > many_lapsed && trend.at_limit == Refusal::none)
		add(Severity::warning, Rule::lapsed_messages, DT_NOEND, gauges.lapsed);
	if (!has_lasted(gauges.oldest_ready, late_after))
		return;

	const int64 consumers =
		group != nullptr ? search->attendance.of_group(queue, *group) : search->attendance.of_queue(rows, queue);
	/* deliveries show consumers that connect for each call */
	const bool is_abandoned = consumers == 0 && trend.last[trend_delivered] <= rows.now - consumer_patience;
	const bool is_old = has_lasted(trend.waiting_since, old_after);

	if (group != nullptr && group->unused && !group->has_handler && (is_abandoned || is_old))
		add(Severity::warning, Rule::unused_group, gauges.oldest_ready, gauges.ready);
	else if (is_abandoned)
		add(Severity::critical, Rule::no_consumer, gauges.oldest_ready, gauges.ready);
	else if (trend.at_limit != Refusal::none)
		add(is_old ? Severity::warning : Severity::notice, Rule::at_limit, gauges.oldest_ready, gauges.ready);
	else if (const TimestampTz idle_since =
				 std::max({trend.waiting_since, trend.watched_since, trend.last[trend_completed]});
			 trend.watched_since != 0 && has_lasted(idle_since, stalled_after))
		add(Severity::critical, Rule::stalled, idle_since, gauges.ready);
	else if (is_old)
		add(Severity::warning, Rule::old_backlog, gauges.oldest_ready, gauges.ready);
}

/* The figures of types are lost in a restart, and the next retries may be hours away. */
bool
has_unnoticed_retries(const ProblemSearch *search, const QueueState &queue)
{
	const auto says_so = [&](const Problem &other) {
		return other.queue != nullptr && strcmp(other.queue, queue.name) == 0 &&
			   strcmp(other.code, "failing_jobs") == 0 && memcmp(other.tenant, &queue.tenant, UUID_LEN) == 0;
	};

	return queue.total.retrying >= many_retrying && queue.trend.watched_since != 0 &&
		   (uint64) queue.total.retrying > queue.trend.counts[trend_completed] &&
		   std::ranges::none_of(*search->others, says_so);
}

void
examine_queue(ProblemSearch *search, const PublishedRows &rows, const QueueState &queue)
{
	const auto add = [&](Severity severity, Rule rule, TimestampTz since, int64 count) {
		search->symptoms.append({severity, rule, 0, since, count, queue.queue_id});
	};

	if (!search->sees(&queue.tenant, queue.name))
		return;
	if (queue.kind == QueueKind::work)
		examine_backlog(search, rows, queue, nullptr);
	for (int i = queue.first_group; queue.total.ready + queue.total.blocked > 0 && i < rows.end_of_groups(queue); i++)
		examine_backlog(search, rows, queue, &rows.group(i));
	if (queue.late_timers.count > 0)
		add(Severity::warning, Rule::late_timers, queue.late_timers.first, queue.late_timers.count);
	if (queue.failing_timers.count > 0)
		add(Severity::warning, Rule::failing_timers, queue.failing_timers.first, queue.failing_timers.count);
	if (queue.new_dead.last > rows.now - news_period)
		add(Severity::warning, Rule::new_dead_letters, Min(queue.new_dead.first, queue.new_dead.last),
			Max(queue.new_dead.count, 1));
	else if (queue.total.dead >= many_dead)
		add(Severity::notice, Rule::many_dead_letters, DT_NOEND, queue.total.dead);
	if (queue.trend.last[trend_expired] > rows.now - news_period)
		add(Severity::warning, Rule::expired_jobs, DT_NOEND, 0);
	if (has_unnoticed_retries(search, queue))
		add(Severity::notice, Rule::retrying_jobs, DT_NOEND, queue.total.retrying);
}

void
examine_consumers(ProblemSearch *search, const PublishedRows &rows, int64 queue_id)
{
	const TimestampTz now = GetCurrentTimestamp();

	for (const ConsumerEntry &entry : search->attendance.consumers.entries)
		if (entry.uncommitted > 0 && entry.last_take <= now - old_after &&
			(queue_id == 0 || queue_id == entry.queue_id))
			if (const QueueState *queue = rows.find(entry.queue_id);
				queue != nullptr && search->sees(&queue->tenant, queue->name))
				search->symptoms.append({Severity::warning, Rule::open_transaction, entry.pid, entry.last_take,
										 entry.uncommitted, entry.queue_id, entry.group_id});
}

/* ---- the texts ---- */

/* A symptom with what its texts need. */
struct Case
{
	Symptom symptom;
	TimestampTz collected_at;
	QueueState queue;
	GroupState group; /* all zero for a queue */
	int64 consumers;
};

/* Returns false if a drop, purge, pause or resume has ended the symptom since the collection. */
bool
open_case(const ProblemSearch *search, const Symptom &symptom, Case *found)
{
	QueueRow queue;
	GroupRow group = {};

	if (!queue_find_by_id(symptom.queue_id, &queue) ||
		(symptom.group_id != 0 && !group_find_by_id(symptom.group_id, &group)))
		return false;

	PublishedRows rows = published_open(own_install_id());
	const QueueState *state = rows.find(symptom.queue_id);
	const GroupState *group_state = state != nullptr ? rows.find(*state, symptom.group_id) : nullptr;
	const bool exists = state != nullptr && (group_state != nullptr || symptom.group_id == 0);

	if (exists)
		*found = {symptom, rows.now, *state, group_state != nullptr ? *group_state : GroupState{},
				  group_state != nullptr ? search->attendance.of_group(*state, *group_state)
										 : search->attendance.of_queue(rows, *state)};
	published_close(&rows);
	return exists && (symptom.rule > Rule::retrying_jobs || found->queue.log_id == queue.log_id) &&
		   (symptom.rule > Rule::paused || (queue.paused || group.paused) == (symptom.rule == Rule::paused));
}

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
		return Problem{symptom.severity,
					   codes[(int) symptom.rule],
					   psprintf("%s %s", subject, predicate),
					   detail,
					   has_handler ? hint_for_handler(symptom.rule, trend, hint) : hint,
					   symptom.since == DT_NOEND ? 0 : symptom.since,
					   &it.queue.tenant,
					   it.queue.name,
					   is_group ? it.group.name : nullptr};
	};

	switch (symptom.rule)
	{
		case Rule::no_consumer:
			return problem("has no consumer", psprintf("%s%s", backlog, missing_queue_remark(search, it)),
						   "Start its workers, and check that they ask for this name.");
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
				psprintf("A partition waits until its failing message succeeds or becomes a dead letter. "
						 "That holds up %s.",
						 counted(it.group.gauges.blocked, noun)),
				psprintf(
					"queen.list_blocked(%s) shows the errors. Fix their cause and call queen.retry_blocked(%s), or pass over a message with queen.skip.",
					queue, place));
		case Rule::lapsed_messages:
			return problem(psprintf("has %s that wait for another delivery", messages),
						   "Their consumers have died or took longer than the lease, or too few take the retries.",
						   is_group ? "Take fewer messages at a time, call queen.extend_all, or raise lease_time."
									: "Take fewer jobs at a time, call queen.change_visibility, or raise "
									  "visibility_timeout.");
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
						   "None of them is new. They are kept for as long as dead_retention says.",
						   psprintf("queen.list_dead_causes(%s) groups their errors. Call queen.delete_dead, or %s.",
									queue, remedy));
	}
	pg_unreachable();
}

} // namespace

const char *
hint_for_retrying(const char *queue)
{
	return psprintf(
		tables_are_before_1_3()
			? "The jobs that will be retried are shown, with their errors, by queen.list_jobs(%s, 'retrying')."
			: "queen.list_job_causes(%s) groups the errors of the jobs that will be retried, and "
			  "pg_stat_queen_job_types has the figures of each type.",
		quote_literal_cstr(queue));
}

const char *
counted(int64 count, const char *noun)
{
	const char *groups = "";
	const char *plural = count == 1 ? "" : "s";

	for (; count >= 1000; count /= 1000)
		groups = psprintf(",%03d%s", (int) (count % 1000), groups);
	return psprintf("%d%s %s%s", (int) count, groups, noun, plural);
}

const char *
duration_in_words(int64 microseconds)
{
	if (microseconds >= 2 * USECS_PER_DAY)
		return counted(microseconds / USECS_PER_DAY, "day");
	if (microseconds >= 2 * USECS_PER_HOUR)
		return counted(microseconds / USECS_PER_HOUR, "hour");
	if (microseconds >= 2 * USECS_PER_MINUTE)
		return counted(microseconds / USECS_PER_MINUTE, "minute");
	return counted(Max(microseconds / USECS_PER_SEC, 1), "second");
}

int64
queue_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, int64 queue_id, int64 max_rows,
					LocalArray<Problem> *problems)
{
	/* this reads the rights, so that they need no catalog under the lock */
	ProblemSearch search = {fcinfo, tenant, may_use_all_queues(fcinfo, Right::admin), attendance_read(), problems};
	LocalArray<Symptom> &symptoms = search.symptoms;
	PublishedRows rows = published_open(own_install_id());
	int64 added = 0;

	if (queue_id == 0)
		rows.each_queue([&](const QueueState &queue) { examine_queue(&search, rows, queue); });
	else if (const QueueState *queue = rows.find(queue_id))
		examine_queue(&search, rows, *queue);
	examine_consumers(&search, rows, queue_id);
	published_close(&rows);
	std::make_heap(symptoms.begin(), symptoms.end());
	for (; symptoms.count > 0 && added < max_rows; symptoms.count--)
	{
		Case *found = (Case *) palloc(sizeof(Case));

		CHECK_FOR_INTERRUPTS();
		if (open_case(&search, symptoms.items[0], found))
		{
			problems->append(put_into_words(&search, *found));
			added++;
		}
		std::pop_heap(symptoms.begin(), symptoms.end());
	}
	return added + symptoms.count;
}

} // namespace queen
