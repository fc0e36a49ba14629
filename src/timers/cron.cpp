/*
 * cron.cpp: the functions that declare, pause, delete and list cron rules, and their repair for queen.verify.
 *
 * Raises. Locks: a rule's row, then its occurrence's, to the end of the transaction; README.md describes the waits.
 * Runs in backends, list_cron_rules also on a standby.
 */
#include "log/push/push_message.h"
#include "message/entrance.h"
#include "message/printable.h"
#include "queue/queues.h"
#include "queue/quotas.h"
#include "server/calls/dropped_functions.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/memory/row_context.h"
#include "server/rights/guards.h"
#include "server/settings.h"
#include "timers/occurrences.h"
#include "timers/recurrence.h"
#include "timers/rule_options.h"
#include "timers/timers.h"
#include "workqueue/put/put.h"
#include "server/calls/clipping.h"
#include "workqueue/rows/keys.h"

namespace queen
{

namespace
{

/* The last arguments of declare_cron. */
constexpr int options_arg = 9;
constexpr int payload_arg = 10;

/* A rule and its occurrence. */
struct CronRows
{
	RuleTable rules;
	TimerTable timers;
	TimerName name;
	TimerName occurrence;
	RuleRow rule;
	TimerRow timer;
	bool has_timer;
};

void
pair_open(CronRows *pair, const TimerName *name)
{
	timer_table_open(&pair->timers, RowExclusiveLock);
	rule_table_open(&pair->rules, RowExclusiveLock);
	pair->name = *name;
	pair->occurrence = occurrence_name(name);
}

void
pair_close(CronRows *pair)
{
	rule_table_close(&pair->rules);
	timer_table_close(&pair->timers);
}

/* Lock both rows. Returns held if a fire has either of them, otherwise the result for the rule. */
TimerLock
pair_lock(CronRows *pair)
{
	const TimerLock rule = rule_lock(&pair->rules, &pair->name, &pair->rule, RowWait::users);
	TimerLock timer;

	if (rule == TimerLock::held)
		return rule;
	timer = timer_lock(&pair->timers, &pair->occurrence, &pair->timer);
	pair->has_timer = timer == TimerLock::locked;
	return timer == TimerLock::held ? timer : rule;
}

const text *
misfire_argument(FunctionCallInfo fcinfo, int argno)
{
	const char *misfire;

	require_argument(fcinfo, argno, "misfire");
	misfire = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	if (strcmp(misfire, "once") != 0 && strcmp(misfire, "skip") != 0)
		raise_invalid(errmsg("invalid misfire \"%s\"", excerpt(misfire)),
					  errhint("Valid values are once (one message for all missed occurrences) and skip (none)."));
	return PG_GETARG_TEXT_PP(argno);
}

void
content_arguments(FunctionCallInfo fcinfo, RuleRow *row)
{
	const bool raw = has_argument(fcinfo, payload_arg);

	if (PG_ARGISNULL(3) && !raw)
		raise_null_argument("message or payload");
	if (!PG_ARGISNULL(3) && raw)
		raise_invalid(errmsg("both message and payload are given"), errhint("Specify either JSON or bytes."));
	keyed_row_put(row, raw ? rule_col_payload : rule_col_message,
				  PointerGetDatum(PG_GETARG_VARLENA_P(raw ? payload_arg : 3)));
}

/* The rule has a key or options. */
void
require_work_queue(const TimerName *name)
{
	QueueRow queue;

	if (!work_queue_declare(name->queue, "Leave out key and options, which are for work queues.", &queue))
		raise_unknown_queue(name->queue);
}

/* Build a new rule's row, except for next_at, and its recurrence, counting from now. */
void
rule_arguments(FunctionCallInfo fcinfo, const TimerName *name, TimestampTz now, RuleRow *row, Recurrence *recurrence)
{
	Jsonb *headers;
	Name partition;
	Name timezone;
	QueueRow queue;

	keyed_row_begin(name, row);
	require_argument(fcinfo, 2, "cron");
	content_arguments(fcinfo, row);
	timezone = name_argument(fcinfo, 4, "timezone");
	keyed_row_put(row, rule_col_misfire, PointerGetDatum(misfire_argument(fcinfo, 5)));
	partition = name_argument(fcinfo, 6, "partition");
	headers = headers_argument(fcinfo, 7);

	const Name key = key_argument(fcinfo, 8);

	if (Jsonb *options = rule_options_argument(fcinfo, options_arg))
		keyed_row_put(row, rule_col_options, JsonbPGetDatum(options));
	if (key.data != nullptr || !row->nulls[rule_col_options])
		require_work_queue(name);

	const bool exists = queue_find(name->tenant, name->queue, &queue);
	Entrance entrance = entrance_of_call(fcinfo);

	entrance.queue = exists ? &queue : nullptr;
	headers = job_admit(
		entrance,
		{rule_content(row), value_form(row->nulls[rule_col_message]), headers, {key, rule_options_of(row).type}});
	if (exists && !is_default_partition(partition))
		queue_check_kind(&queue, QueueKind::log, "A work queue has no partitions: leave partition out.");
	recurrence_arguments(PG_GETARG_TEXT_PP(2), timezone, now, recurrence);
	keyed_row_put(row, rule_col_cron, PG_GETARG_DATUM(2));
	/* as the server's data spells it */
	keyed_row_put(row, rule_col_timezone, CStringGetTextDatum(pg_get_timezone_name(recurrence->zone)));
	keyed_row_put(row, rule_col_partition, name_datum(partition));
	if (headers != nullptr)
		keyed_row_put(row, rule_col_headers, JsonbPGetDatum(headers));
	keyed_row_put(row, rule_col_anchor_at, TimestampTzGetDatum(now));
	keyed_row_put(row, rule_col_created_at, TimestampTzGetDatum(now));
	keyed_row_put(row, rule_col_updated_at, TimestampTzGetDatum(now));
}

/* The message must fit with its future headers, whose times may be a few digits longer. */
void
check_size(const RuleRow *row, TimestampTz next)
{
	constexpr Size digits = 16;
	const StoredValue content = stored_value(rule_content(row), value_form(row->nulls[rule_col_message]));
	const Jsonb *headers = occurrence_headers(row, next, next);

	message_check_size(content.bytes.size() + digits, headers);
	message_check_printable(content, stored_value(headers));
}

void
keep_column(const RuleRow *old, RuleRow *row, RuleColumn column)
{
	row->values[column] = old->values[column];
	row->nulls[column] = old->nulls[column];
}

/*
 * The next time of a rule that replaces another. An unchanged rule keeps its anchor and its pending time, so that an
 * application that declares its rules at every start does not postpone them. The time is never later than the one
 * computed from now and the occurrences that were taken early, because the clock may have been ahead when it was stored.
 */
TimestampTz
keep_phase(const RuleRow *old, RuleRow *row, const Recurrence *recurrence, TimestampTz next)
{
	const char *zone = TextDatumGetCString(old->values[rule_col_timezone]);
	Recurrence before;

	if (!recurrence_of_rule(old, &before) || !(before.spec == recurrence->spec) ||
		strcmp(zone, pg_get_timezone_name(recurrence->zone)) != 0)
		return next;
	row->values[rule_col_anchor_at] = old->values[rule_col_anchor_at];
	keep_column(old, row, rule_col_ahead);
	if (recurrence_next(&before, GetCurrentTimestamp(), &next) && !old->nulls[rule_col_next_at])
		next = Min(recurrence_skip(&before, next, rule_ahead(old)), DatumGetTimestampTz(old->values[rule_col_next_at]));
	return next;
}

/* Insert or update the rule and its occurrence, which a paused rule (DT_NOEND) lacks. Returns false after a concurrent insert. */
bool
pair_write(CronRows *pair, RuleRow *row, bool exists, TimestampTz next)
{
	TimerRow timer;

	keyed_row_put(row, rule_col_next_at, TimestampTzGetDatum(next));
	row->nulls[rule_col_next_at] = next == DT_NOEND;
	if (exists)
	{
		row->tid = pair->rule.tid;
		for (RuleColumn column :
			 {rule_col_created_at, rule_col_last_at, rule_col_last_id, rule_col_skipped, rule_col_last_skipped_at})
			keep_column(&pair->rule, row, column);
		keyed_row_update(&pair->rules, row);
	}
	else if (!keyed_row_insert(&pair->rules, row))
		return false;
	else
		/* the deletion of an earlier rule has passed over a run that was just ending */
		cron_runs_delete(rule_name_of(row));
	if (next == DT_NOEND)
	{
		if (pair->has_timer)
			timer_delete(&pair->timers, &pair->timer);
		return true;
	}
	occurrence_fill(row, next, &timer);
	if (!pair->has_timer)
		return timer_insert(&pair->timers, &timer);
	timer.tid = pair->timer.tid;
	timer_update(&pair->timers, &timer);
	return true;
}

TimerVerdict
schedule_rule(CronRows *pair, RuleRow *row, const Recurrence *recurrence, TimestampTz first, TimestampTz *next)
{
	const RuleRow fresh = *row;

	for (;;)
	{
		const TimerLock lock = pair_lock(pair);

		if (lock == TimerLock::held)
			return TimerVerdict::too_late;
		*row = fresh;
		*next = lock == TimerLock::locked ? keep_phase(&pair->rule, row, recurrence, first) : first;
		/* applications declare their rules at each start, which must not undo a pause */
		if (lock == TimerLock::locked && pair->rule.nulls[rule_col_next_at])
			*next = DT_NOEND;
		if (pair_write(pair, row, lock == TimerLock::locked, *next))
			return lock == TimerLock::locked ? TimerVerdict::rescheduled : TimerVerdict::scheduled;
	}
}

/* Returns the verdict. Unlike a declaration, this waits for a fire. */
const char *
set_paused(FunctionCallInfo fcinfo, bool paused)
{
	const TimerName name = timer_name_arguments(fcinfo, Right::producer);
	TimestampTz next = DT_NOEND;
	Recurrence recurrence;
	CronRows pair = {};

	check_no_options(fcinfo);
	pair_open(&pair, &name);

	const bool exists = rule_lock(&pair.rules, &name, &pair.rule, RowWait::everybody) == TimerLock::locked;
	const bool changes = exists && pair.rule.nulls[rule_col_next_at] != paused;
	RuleRow row = pair.rule;

	if (changes && !paused &&
		!(recurrence_of_rule(&row, &recurrence) && recurrence_next(&recurrence, GetCurrentTimestamp(), &next)))
		raise_unreadable_rule();
	if (changes)
	{
		pair.has_timer =
			timer_lock(&pair.timers, &pair.occurrence, &pair.timer, RowWait::everybody) == TimerLock::locked;
		row.nulls[rule_col_ahead] = true;
		(void) pair_write(&pair, &row, true, next);
	}
	if (changes && paused)
		cron_run_add(name, {GetCurrentTimestamp(), RunOutcome::paused});
	pair_close(&pair);
	return !exists ? "absent" : !changes ? "kept" : paused ? "paused" : "resumed";
}

void
put_rule(FunctionCallInfo fcinfo, const RuleRow *rule, const TimerRow *timer)
{
	const auto of_rule = [&](RuleColumn column) { return datum_cell(rule->values[column], rule->nulls[column]); };
	const auto of_timer = [&](TimerColumn column) { return datum_cell(timer->values[column], timer->nulls[column]); };

	put_row(fcinfo, {of_rule(rule_col_key),		   of_rule(rule_col_cron),			 of_rule(rule_col_timezone),
					 of_rule(rule_col_misfire),	   of_rule(rule_col_partition),		 of_rule(rule_col_next_at),
					 of_rule(rule_col_last_at),	   of_timer(timer_col_message_id),	 of_timer(timer_col_retry_at),
					 of_timer(timer_col_attempts), of_timer(timer_col_last_error),	 of_rule(rule_col_created_at),
					 of_rule(rule_col_updated_at), of_rule(rule_col_message),		 of_rule(rule_col_headers),
					 of_rule(rule_col_payload),	   of_rule(rule_col_options),		 of_rule(rule_col_last_id),
					 rule_skipped(rule),		   of_rule(rule_col_last_skipped_at)});
}

} // namespace

/*
 * queen.declare_cron(queue, timer_key, cron, message jsonb, timezone, misfire, partition, headers, key, options,
 * payload) returns (verdict, next_at)
 */
SQL_FUNCTION(queen_schedule_cron)
{
	const TimestampTz now = GetCurrentTimestamp();
	Recurrence recurrence;
	TimestampTz first;
	TimestampTz next = 0;
	TimerVerdict verdict;
	TimerName name;
	RuleRow row;
	CronRows pair;

	/* until the update from 1.4, queen.schedule_cron has this symbol too */
	if (PG_NARGS() <= payload_arg)
		raise_dropped_function(fcinfo);
	guard_write("queen.declare_cron()");
	name = timer_name_arguments(fcinfo, Right::producer);
	rule_arguments(fcinfo, &name, now, &row, &recurrence);
	if (!recurrence_next(&recurrence, now, &first))
		raise_invalid(
			errmsg("cron rule \"%s\" never matches", TextDatumGetCString(row.values[rule_col_cron])),
			errdetail("Time zone %s has no such time within 50 years.", pg_get_timezone_name(recurrence.zone)),
			errhint("queen.schedule() delivers a message once."));
	check_size(&row, first);
	reserve_queue(name.tenant, name.queue, QueueKind::log,
				  is_default_partition(stored_name(row.values[rule_col_partition])));
	pair_open(&pair, &name);
	verdict = schedule_rule(&pair, &row, &recurrence, first, &next);
	pair_close(&pair);
	return timer_verdict_record(fcinfo, verdict, TimestampTzGetDatum(next), next == DT_NOEND);
}

/* queen.pause_cron(queue, timer_key, options) returns text */
SQL_FUNCTION(queen_pause_cron)
{
	guard_write("queen.pause_cron()");
	return CStringGetTextDatum(set_paused(fcinfo, true));
}

/* queen.resume_cron(queue, timer_key, options) returns text */
SQL_FUNCTION(queen_resume_cron)
{
	guard_write("queen.resume_cron()");
	return CStringGetTextDatum(set_paused(fcinfo, false));
}

/* queen.unschedule_cron(queue, timer_key) returns text */
SQL_FUNCTION(queen_unschedule_cron)
{
	TimerLock lock;
	TimerName name;
	CronRows pair;

	guard_write("queen.unschedule_cron()");
	name = timer_name_arguments(fcinfo, Right::producer);
	pair_open(&pair, &name);
	lock = pair_lock(&pair);
	if (lock == TimerLock::locked)
	{
		if (pair.has_timer)
			timer_delete(&pair.timers, &pair.timer);
		delete_row(pair.rules.table, &pair.rule.tid);
		cron_runs_delete(name);
	}
	pair_close(&pair);
	return timer_cancel_verdict(lock);
}

/* queen.list_cron_rules(queue, after_key, max_rows) returns setof record */
SQL_FUNCTION(queen_list_crons)
{
	/* until the update from 1.4, queen.list_crons has this symbol too */
	if (const char *name = get_func_name(fcinfo->flinfo->fn_oid); name != nullptr && strcmp(name, "list_crons") == 0)
		raise_dropped_function(fcinfo);

	const Name queue = queue_argument(fcinfo, Right::producer);
	const Name after = PG_ARGISNULL(1) ? Name{nullptr, 0} : name_argument(fcinfo, 1, "after_key");
	int64 left = max_rows_argument(fcinfo, 2);
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen rule", ALLOCSET_DEFAULT_SIZES);
	TimerTable timers;
	Snapshot snapshot;
	RuleTable rules;
	IndexScan scan;

	InitMaterializedSRF(fcinfo, 0);
	timer_table_open(&timers, AccessShareLock);
	rule_table_open(&rules, AccessShareLock);
	snapshot = register_latest_snapshot();
	named_scan_start(&scan, &rules, snapshot, setting_tenant(), queue, after);
	while (left > 0 && index_scan_next(&scan))
		with_row_context(per_row, [&] {
			const TimerName name = {setting_tenant(), queue, keyed_row_key(scan.slot)};
			const TimerName occurrence = occurrence_name(&name);
			RuleRow rule;
			TimerRow timer;

			if (after.data == nullptr || name_order(name.key, after) != 0)
			{
				keyed_row_copy(&rules, scan.slot, &rule);
				if (!keyed_row_find(&timers, &occurrence, snapshot, &timer))
					keyed_row_begin(&occurrence, &timer);
				put_rule(fcinfo, &rule, &timer);
				left--;
			}
		});
	index_scan_close(&scan);
	UnregisterSnapshot(snapshot);
	rule_table_close(&rules);
	timer_table_close(&timers);
	MemoryContextDelete(per_row);
	return (Datum) 0;
}

/*
 * queen_internal.verify_mend_rule(tenant uuid, queue text, timer_key text) returns boolean
 *
 * Restores a rule's missing occurrence, or deletes an occurrence without a rule. Returns false if neither applies, or a
 * fire holds them.
 */
SQL_FUNCTION(queen_verify_mend_rule)
{
	bool repaired = false;
	TimerName name;
	TimerLock lock;
	CronRows pair;

	guard_write("queen.verify(repair => true)");
	if (PG_ARGISNULL(0) || PG_ARGISNULL(1) || PG_ARGISNULL(2))
		raise_null_argument("a rule");
	/* unchecked: SQL may have stored names that our functions reject */
	name = {PG_GETARG_UUID_P(0), stored_name(PG_GETARG_DATUM(1)), stored_name(PG_GETARG_DATUM(2))};
	pair_open(&pair, &name);
	lock = pair_lock(&pair);
	if (lock == TimerLock::locked && !pair.has_timer && !pair.rule.nulls[rule_col_next_at])
	{
		TimerRow timer;

		occurrence_fill(&pair.rule, DatumGetTimestampTz(pair.rule.values[rule_col_next_at]), &timer);
		repaired = timer_insert(&pair.timers, &timer);
	}
	else if (lock == TimerLock::absent && pair.has_timer)
	{
		timer_delete(&pair.timers, &pair.timer);
		repaired = true;
	}
	pair_close(&pair);
	return BoolGetDatum(repaired);
}

} // namespace queen
