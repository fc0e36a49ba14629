/*
 * queue_problems.cpp: the rules for the problems of queues. See queue_problems.h.
 *
 * One pass over the published rows finds the symptoms; only
 * those that are returned are checked against the tables and put into words.
 *
 * Raises. Locks: AccessShareLock on the queues and groups; those of published.cpp. Runs in backends, also on a standby.
 */
#include "monitor/queue_problems.h"

#include "log/catalog/groups.h"
#include "monitor/symptoms.h"
#include "server/settings.h"

namespace queen
{

namespace
{

using core::ledger::Refusal;

constexpr int64 old_after = 10 * USECS_PER_MINUTE;
constexpr int64 stalled_after = 15 * USECS_PER_MINUTE;
constexpr int64 many_lapsed = 100;
constexpr int64 many_retrying = 10;
constexpr int64 many_dead = 1000;
constexpr int64 many_overdue = 3;
constexpr int64 running_for_long = USECS_PER_HOUR;
constexpr int64 paused_for_long = USECS_PER_DAY;

/* A worker that was killed has this long to be restarted. */
constexpr int64 restart_time = 30 * USECS_PER_SEC;

void
add_symptom(ProblemSearch *search, const QueueState &queue, const GroupState *group, Symptom symptom)
{
	symptom.queue_id = queue.queue_id;
	symptom.group_id = group != nullptr ? group->group_id : 0;
	/* workers may have come and gone while the oldest message has stayed */
	if (symptom.rule == Rule::no_consumer)
		symptom.renewed_at = Max((group != nullptr ? group->trend : queue.trend).last[trend_delivered], 0);
	symptom.is_dismissed = search->dismissals->hide(problem_without_words(symptom, queue, group));
	if (search->listed.has(symptom.is_dismissed))
		search->symptoms.append(symptom);
}

bool
has_declared(const RosterEntry &worker, const QueueState &queue)
{
	const char *name = worker.profile.queues;

	while (*name != '\0' && strcmp(name, queue.name) != 0)
		name += strlen(name) + 1;
	return *name != '\0' && memcmp(&worker.tenant, &queue.tenant, UUID_LEN) == 0;
}

/* Behind a pooler, a witness speaks for a worker whose handler blocks it. */
bool
is_lost(const RosterEntry &worker, TimestampTz now)
{
	const bool is_gone = worker.gone_at != 0 || worker.is_broken;

	return worker.stage == WorkerStage::working && !worker.is_alive(now) &&
		   worker.last_sign() <= now - (is_gone ? restart_time : USECS_PER_MINUTE);
}

/*
 * The worker that was the last to serve a queue or group, if it has died or frozen. One that has said goodbye may be
 * scaled to zero. The sessions of a frozen or pooled one are still there, and would count as consumers for minutes.
 */
const RosterEntry *
find_lost_worker(const ProblemSearch *search, const QueueState &queue, const GroupState *group, const Trend &trend)
{
	const TimestampTz now = GetCurrentTimestamp();
	const RosterEntry *last = nullptr;

	if (!search->has_lost_workers || (group != nullptr ? group->has_handler : queue.has_handler) ||
		search->attendance.none != 0)
		return nullptr;
	/* other workers of a log may be those of other groups, so their sessions must tell */
	for (const RosterEntry &worker : search->workers)
		if (has_declared(worker, queue) && (group == nullptr || !worker.is_alive(now)) &&
			(last == nullptr || worker.is_alive(now) ||
			 (!last->is_alive(now) && worker.last_sign() > last->last_sign())))
			last = &worker;
	if (last == nullptr || !is_lost(*last, now) ||
		trend.last[trend_delivered] > last->last_sign() + restart_time + setting_collect_interval * USECS_PER_SEC)
		return nullptr;
	for (const ConsumerEntry &entry : search->attendance.consumers.entries)
		if (entry.queue_id == queue.queue_id && entry.group_id == (group != nullptr ? group->group_id : 0) &&
			entry.attends(now, true) && std::ranges::none_of(search->workers, [&](const RosterEntry &worker) {
				return worker.key == entry.worker && !worker.is_alive(now);
			}))
			return nullptr;
	return last;
}

/* One whose slots are all taken asks for nothing, so after a restart none of its sessions is a consumer. */
bool
has_living_worker(const ProblemSearch *search, const QueueState &queue)
{
	return std::ranges::any_of(search->workers, [&](const RosterEntry &worker) {
		return worker.stage == WorkerStage::working && worker.is_alive(GetCurrentTimestamp()) &&
			   has_declared(worker, queue);
	});
}

/* Of a work queue, or of a group. */
void
examine_backlog(ProblemSearch *search, const PublishedRows &rows, const QueueState &queue, const GroupState *group)
{
	const Gauges &gauges = group != nullptr ? group->gauges : queue.total;
	const Trend &trend = group != nullptr ? group->trend : queue.trend;
	const auto add = [&](Severity severity, Rule rule, TimestampTz since, int64 count) {
		add_symptom(search, queue, group, {severity, rule, 0, since, count});
	};
	const auto has_lasted = [&](TimestampTz since, int64 time) { return since <= rows.now - queue.delay - time; };

	if (group != nullptr && group->blocks.stuck.count > 0)
		add_symptom(search, queue, group,
					{.severity = Severity::warning,
					 .rule = Rule::blocked_partitions,
					 .since = group->blocks.stuck.first,
					 .count = group->blocks.stuck.count,
					 .renewed_at = group->blocks.stuck.last,
					 .causes = group->blocks.causes});
	else if (group != nullptr && gauges.in_flight > 0 && trend.holding_since <= rows.now - running_for_long &&
			 gauges.oldest_in_flight <= trend.holding_since)
		add(Severity::warning, Rule::long_running, trend.holding_since, 1);
	if (gauges.ready == 0)
		return;
	if (queue.paused || (group != nullptr && group->paused))
	{
		add(has_lasted(gauges.oldest_ready, paused_for_long) ? Severity::warning : Severity::notice, Rule::paused,
			gauges.oldest_ready, gauges.ready);
		return;
	}
	/* a limit holds retries back, too */
	if (gauges.lapsed > many_lapsed && trend.lapsed > many_lapsed && trend.at_limit == Refusal::none)
		add(Severity::warning, Rule::lapsed_messages, DT_NOEND, gauges.lapsed);
	if (!has_lasted(gauges.oldest_ready, restart_time / 2))
		return;
	if (const RosterEntry *lost = find_lost_worker(search, queue, group, trend))
		return add_symptom(search, queue, group,
						   {.severity = Severity::critical,
							.rule = Rule::no_consumer,
							.since = gauges.oldest_ready,
							.count = gauges.ready,
							.lost_worker = lost});
	if (!has_lasted(gauges.oldest_ready, late_after))
		return;

	const int64 consumers =
		group != nullptr ? search->attendance.of_group(queue, *group) : search->attendance.of_queue(rows, queue);
	/* deliveries show consumers that connect for each call */
	const bool is_abandoned = consumers == 0 && trend.last[trend_delivered] <= rows.now - consumer_patience &&
							  !(group == nullptr && gauges.in_flight > 0 && has_living_worker(search, queue));
	const bool is_old = has_lasted(trend.waiting_since, old_after);

	if (group != nullptr && group->unused && !group->has_handler && (is_abandoned || is_old))
		add(Severity::warning, Rule::unused_group, gauges.oldest_ready, gauges.ready);
	else if (is_abandoned)
		add(Severity::critical, Rule::no_consumer, gauges.oldest_ready, gauges.ready);
	else if (trend.at_limit != Refusal::none)
		add(is_old ? Severity::warning : Severity::notice, Rule::at_limit, gauges.oldest_ready, gauges.ready);
	else if (const TimestampTz idle_since = std::max(
				 {trend.waiting_since, trend.watched_since, trend.last[trend_completed], trend.last[trend_given_up]});
			 trend.watched_since != 0 && has_lasted(idle_since, stalled_after))
		add(Severity::critical, Rule::stalled, idle_since, gauges.ready);
	else if (is_old)
		add(Severity::warning, Rule::old_backlog, gauges.oldest_ready, gauges.ready);
}

/* A type's problem stands for those of single jobs. Once it is dismissed, it stands only for the errors that were seen. */
bool
types_have(const ProblemSearch *search, const QueueState &queue, const char *code, const JobTrouble &trouble)
{
	CauseSet unseen = trouble.causes;
	bool has_any = false;

	for (const Problem &other : *search->others)
		if (other.queue != nullptr && strcmp(other.queue, queue.name) == 0 && strcmp(other.code, code) == 0 &&
			memcmp(other.tenant, &queue.tenant, UUID_LEN) == 0)
		{
			const Dismissal *dismissal = search->dismissals->find(other);

			if (!other.is_dismissed || dismissal->has_any_cause)
				return true;
			has_any = true;
			for (uint32 &cause : unseen.kept)
				cause = dismissal->causes.has(cause) ? 0 : cause;
		}
	return has_any && CauseSet{}.includes(unseen);
}

/* The figures of types are lost in a crash, and the next retries may be hours away. */
bool
has_unnoticed_retries(const QueueState &queue)
{
	return queue.total.retrying >= many_retrying && queue.trend.watched_since != 0 &&
		   (uint64) queue.total.retrying > queue.trend.counts[trend_completed];
}

void
examine_queue(ProblemSearch *search, const PublishedRows &rows, const QueueState &queue)
{
	const auto add = [&](Severity severity, Rule rule, const Tally &tally, const CauseSet &causes = {}) {
		add_symptom(search, queue, nullptr,
					{.severity = severity,
					 .rule = rule,
					 .since = tally.first,
					 .count = tally.count,
					 .renewed_at = Max(tally.last, 0),
					 .causes = causes});
	};
	const JobTroubles &troubles = queue.troubles;

	if (!search->sees(&queue.tenant, queue.name))
		return;
	if (queue.kind == QueueKind::work)
		examine_backlog(search, rows, queue, nullptr);
	for (int i = queue.first_group;
		 queue.total.ready + queue.total.blocked + queue.total.in_flight > 0 && i < rows.end_of_groups(queue); i++)
		examine_backlog(search, rows, queue, &rows.group(i));
	if (queue.late_timers.count > 0)
		add(Severity::warning, Rule::late_timers, queue.late_timers);
	if (queue.failing_timers.count > 0)
		add(Severity::warning, Rule::failing_timers, queue.failing_timers, queue.timer_errors);
	if (const Tally &dead = queue.new_dead; dead.last > rows.now - news_period)
		add(Severity::warning, Rule::new_dead_letters, {Max(dead.count, 1), Min(dead.first, dead.last), dead.last});
	else if (queue.total.dead >= many_dead)
		add(Severity::warning, Rule::many_dead_letters, {queue.total.dead, DT_NOEND, queue.all_dead.last});
	else if (queue.all_dead.count > 0)
		add(Severity::notice, Rule::unseen_dead_letters, queue.all_dead);
	if (queue.trend.last[trend_expired] > rows.now - news_period)
		add(Severity::warning, Rule::expired_jobs, {0, DT_NOEND, queue.trend.last[trend_expired]});
	if (troubles.overdue.jobs.count > 0)
		add(troubles.holds_up_flow || troubles.overdue.jobs.count >= many_overdue ||
					troubles.overdue.worst >= running_for_long
				? Severity::warning
				: Severity::notice,
			Rule::long_running, troubles.overdue.jobs, troubles.overdue.causes);
	if (troubles.restarted.jobs.count > 0)
		add(Severity::warning, Rule::restarted_jobs, troubles.restarted.jobs, troubles.restarted.causes);
	if (troubles.put_off.jobs.count > 0 && !types_have(search, queue, "postponed_jobs", troubles.put_off))
		add(Severity::warning, Rule::postponed_jobs, troubles.put_off.jobs, troubles.put_off.causes);
	if ((troubles.failing.jobs.count == 0 && !has_unnoticed_retries(queue)) ||
		types_have(search, queue, "failing_jobs", troubles.failing))
		return;
	if (troubles.failing.jobs.count > 0)
		add(Severity::warning, Rule::jobs_keep_failing, troubles.failing.jobs, troubles.failing.causes);
	else
		add(Severity::notice, Rule::retrying_jobs, {queue.total.retrying});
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
				add_symptom(search, *queue, rows.find(*queue, entry.group_id),
							{.severity = Severity::warning,
							 .rule = Rule::open_transaction,
							 .pid = entry.pid,
							 .since = entry.last_take,
							 .count = entry.uncommitted,
							 .renewed_at = entry.last_take + old_after});
}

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

} // namespace

int64
queue_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, int64 queue_id, int64 max_rows,
					const Dismissals &dismissals, Listed listed, LocalArray<Problem> *problems)
{
	/* this reads the rights, so that they need no catalog under the lock */
	ProblemSearch search = {
		fcinfo, tenant,		  may_use_all_queues(fcinfo, Right::admin), attendance_read(), problems, &dismissals,
		listed, roster_read()};
	LocalArray<Symptom> &symptoms = search.symptoms;

	/* most of the time, this spares each backlog the search */
	search.has_lost_workers =
		std::ranges::any_of(search.workers, [](const RosterEntry &it) { return is_lost(it, GetCurrentTimestamp()); });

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
