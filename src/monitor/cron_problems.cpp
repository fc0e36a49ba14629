/*
 * cron_problems.cpp: see cron_problems.h.
 *
 * Raises. Locks: only tables, without waiting. Runs in backends, also on a standby.
 */
#include "monitor/cron_problems.h"

#include "message/dead_letters.h"
#include "monitor/visible_errors.h"
#include "server/calls/json.h"
#include "server/calls/uuids.h"
#include "server/rights/rights.h"
#include "timer_store/cron_runs.h"
#include "timer_store/timer_rules.h"
#include "workqueue/flows/job_finder.h"

namespace queen
{

namespace
{

/* A run that now and then lasts into the next is what skip_while is for. More than that is a warning. */
constexpr int64 many_skipped = 3;
constexpr int64 skipping_for_long = USECS_PER_MINUTE;
constexpr int64 unfinished_for_long = 3 * USECS_PER_HOUR;

/* Of those whose last run has failed or was left out. */
constexpr int max_rules = 20000;

struct RuleCase
{
	JobFinder *finder;
	TimerName name;
	int64 queue_id; /* 0: it does not exist */
	bool is_log;
	LocalArray<CronRun> runs;
	LocalArray<Problem> *problems;

	bool
	is_queued(const CronRun &run) const
	{
		return run.message_id != core::Uuid{} && job_is_queued(finder, {queue_id, run.message_id});
	}

	Problem *
	add(Severity severity, const char *code, const char *predicate, TimestampTz since) const
	{
		return problems->append({.severity = severity,
								 .code = code,
								 .message = psprintf("Cron rule %s of queue \"%s\" %s", json_string(name.key.data),
													 name.queue.data, predicate),
								 .since = since,
								 .tenant = name.tenant,
								 .queue = name.queue.data,
								 .subject = name.key.data});
	}

	const char *
	arguments() const
	{
		return psprintf("%s, %s", quote_literal_cstr(name.queue.data), quote_literal_cstr(name.key.data));
	}
};

/* Those since the last run that has completed, unless their jobs are being tried again. */
void
add_failed_runs(const RuleCase &rule)
{
	const CronRun *last = nullptr;
	TimestampTz since = 0;
	int64 count = 0;

	for (const CronRun &run : rule.runs)
	{
		if (run.outcome == (rule.is_log ? RunOutcome::sent : RunOutcome::completed))
			break;
		if (run.outcome < RunOutcome::dead || run.outcome >= RunOutcome::skipped)
			continue;
		if (count++ == 0)
			last = &run;
		since = run.finished_at;
	}
	if (last == nullptr || !last->is_open || rule.is_queued(*last))
		return;

	const bool has_letter = job_is_dead(rule.finder, {rule.queue_id, last->message_id});
	const char *error = has_letter ? slot_cstring(rule.finder->letters.slot, dead_col_error) : nullptr;
	Problem *problem = rule.add(Severity::warning, "cron_run_failed", "has failed", since);

	/* a later run may have ended in a transaction that is still open */
	problem->renewed_at = problem->seen_at = last->finished_at;
	problem->message_id = has_letter ? last->message_id : core::Uuid{};
	problem->detail = psprintf("Its last run %s %s ago%s.%s",
							   last->outcome == RunOutcome::dead	  ? "died"
							   : last->outcome == RunOutcome::expired ? "expired"
																	  : "was discarded after an error",
							   duration_in_words(GetCurrentTimestamp() - last->finished_at),
							   count > 1 ? psprintf(", like %s before it", counted(count - 1, "run")) : "",
							   error_remark(visible_error(rule.name.tenant, rule.name.queue.data, error)));
	problem->hint = has_letter ? psprintf("Fix the cause, and call queen.run_job(%s, '%s'), or wait for the next run.",
										  quote_literal_cstr(rule.name.queue.data), uuid_text(last->message_id))
							   : psprintf("queen.list_cron_runs(%s) shows its runs.", rule.arguments());
}

void
add_skipped_runs(const RuleCase &rule, const CronRun &skipped, const RuleRow *row)
{
	/* as in the fire: the job may be older than the runs */
	const CronRun sent = {.due_at = row->nulls[rule_col_last_at] ? skipped.due_at
																 : DatumGetTimestampTz(row->values[rule_col_last_at]),
						  .message_id = uuid_or_nil(row->values, row->nulls, rule_col_last_id)};
	const bool is_held_up = rule.is_queued(sent);
	const bool has_dedup_key = !row->nulls[rule_col_options] &&
							   jsonb_member(DatumGetJsonbP(row->values[rule_col_options]), "dedup_key") != nullptr;
	const bool is_frequent =
		skipped.skipped >= many_skipped && skipped.finished_at - skipped.due_at >= skipping_for_long;

	/* a key may stand for a job that is done, and then skipping is its purpose */
	if (!is_held_up && !(has_dedup_key && is_frequent))
		return;

	const int64 age = is_held_up ? GetCurrentTimestamp() - sent.due_at : 0;
	int64 longest = 0;

	/* some rules are due far more often than their job can finish */
	for (const CronRun &run : rule.runs)
		if (run.outcome == RunOutcome::completed && run.started_at != 0)
			longest = Max(longest, run.finished_at - run.started_at);
	if (is_held_up && age <= 2 * longest)
		return;

	Problem *problem =
		rule.add(is_held_up && (is_frequent || age >= unfinished_for_long) ? Severity::warning : Severity::notice,
				 "cron_runs_skipped", psprintf("has skipped %s", counted(skipped.skipped, "run")), skipped.due_at);

	problem->message_id = is_held_up ? sent.message_id : core::Uuid{};
	problem->detail =
		is_held_up ? psprintf("Its job %s has not finished for %s.", uuid_text(sent.message_id), duration_in_words(age))
				   : "Another job has its dedup_key.";
	problem->hint = is_held_up ? "If that job hangs, cancel it or restart its worker. If it waits, start a worker."
							   : "queen.list_jobs finds that job by the key.";
}

void
examine_rule(const RuleCase &rule, const RuleRow *row)
{
	const CronRun &newest = *rule.runs.begin();
	const bool is_paused = row->nulls[rule_col_next_at];

	add_failed_runs(rule);
	if (newest.outcome == RunOutcome::skipped)
		add_skipped_runs(rule, newest, row);
	else if (newest.outcome == RunOutcome::missed)
	{
		Problem *problem = rule.add(Severity::notice, "cron_runs_skipped", "has missed its last run", newest.due_at);

		problem->detail = "Timers did not fire in time, and misfire or queen.overdue_limit says to drop such a run.";
		problem->hint = "Run its work by hand if it cannot wait for the next time.";
	}
	else if (newest.outcome == RunOutcome::paused && is_paused)
	{
		Problem *problem = rule.add(Severity::notice, "cron_paused", "is paused", newest.due_at);

		problem->detail =
			psprintf("It has sent nothing for %s.", duration_in_words(GetCurrentTimestamp() - newest.due_at));
		problem->hint = psprintf("queen.resume_cron(%s) resumes it.", rule.arguments());
	}
}

} // namespace

void
cron_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, const char *queue, LocalArray<Problem> *problems)
{
	if (!try_to_read({Table::cron_runs}))
		return;

	const LocalArray<TimerName> names = cron_rules_with_open_runs(tenant, queue);
	JobFinder finder;
	RuleTable rules;
	int examined = 0;

	if (names.count == 0 || !try_to_read({Table::log_timer_rules}) || !try_to_read_jobs())
		return;
	job_finder_open(&finder);
	rule_table_open(&rules, AccessShareLock);
	for (const TimerName &name : names)
	{
		QueueRow of = {};
		RuleRow row;

		if (!may_use_queue(fcinfo, Right::admin, name.queue) || !keyed_row_find(&rules, &name, finder.snapshot, &row))
			continue;
		if (++examined > max_rules)
		{
			search_note_gap("Too many cron rules have failed, are paused or skip runs. Ask for one queue at a time.");
			break;
		}
		(void) queue_find(name.tenant, name.queue, &of);

		const RuleCase rule = {
			&finder, name, of.queue_id, of.kind == QueueKind::log, cron_runs_read(name, finder.snapshot), problems};

		if (rule.runs.count == 0)
			continue;
		examine_rule(rule, &row);
		pfree(rule.runs.items);
	}
	rule_table_close(&rules);
	job_finder_close(&finder);
}

} // namespace queen
