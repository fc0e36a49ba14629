/*
 * occurrences.cpp: due occurrences of rules. See occurrences.h and README.md.
 *
 * Raises. Locks: the rule's row, then the occurrence's, both without waiting. Runs in the pulse and in
 * fire_timers(); queen.declare_cron() uses it to build rows. run_job and cancel_job do wait for the rule.
 */
#include "timers/occurrences.h"

#include "log/push/push_message.h"
#include "server/calls/json.h"
#include "server/calls/uuids.h"
#include "server/settings.h"
#include "timers/recurrence.h"
#include "timers/rule_options.h"
#include "timers/timers.h"
#include "workqueue/end/ending.h"
#include "workqueue/put/moves.h"
#include "message/headers.h"

namespace queen
{

namespace
{

/* An occurrence counts as missed after a minute, the resolution of cron. */
constexpr int64 missed_after = USECS_PER_MINUTE;

/* Counting stops here, since an outage of a day passes 86,400 runs of a rule for every second. */
constexpr int64 max_passed = 1000;

/* In UTC, whatever the server's time zone. */
const char *
json_time(TimestampTz at)
{
	char buffer[MAXDATELEN + 1];
	const int utc = 0;

	return json_string(JsonEncodeDateTime(buffer, TimestampTzGetDatum(at), TIMESTAMPTZOID, &utc));
}

bool
is_missed(const Occurrence *occurrence, TimestampTz now)
{
	return now - occurrence->at > missed_after &&
		   strcmp(TextDatumGetCString(occurrence->rule.values[rule_col_misfire]), "skip") == 0;
}

/* Does it exceed queen.overdue_limit? If so, log that it is dropped. */
bool
is_overdue_occurrence(const DueTimer *timer, TimestampTz now)
{
	if (setting_overdue_limit == 0 || now - timer->deliver_at <= (int64) setting_overdue_limit * USECS_PER_SEC)
		return false;
	ereport(LOG, (errmsg("queen: dropped a message of cron rule \"%s\" of queue \"%s\", which was due at %s",
						 shown_key(timer), timer->queue.data, timestamptz_to_str(timer->deliver_at)),
				  errdetail("queen.overdue_limit is %d s.", setting_overdue_limit)));
	return true;
}

/* Is the rule's last job in a state in which skip_while allows no other? One that will not run again is in none. */
bool
last_job_remains(const RuleRow *rule, const DueTimer *timer, Snapshot snapshot, TimestampTz now)
{
	const SkipWhile skip_while = rule_options_of(rule).skip_while;
	MessageTable messages;
	bool remains = false;
	QueueRow queue;
	IndexScan scan;
	MessageRow row;

	if (skip_while == SkipWhile::never || rule->nulls[rule_col_last_id] ||
		!queue_find(&timer->tenant, timer->queue, &queue))
		return false;
	message_table_open(&messages, AccessShareLock);
	message_scan_open(&scan, &messages, MarkedIndex::none, snapshot);
	/* a purge leaves the rows for later, under the old log */
	if (index_scan_first(&scan, {DatumGetUUIDP(rule->values[rule_col_last_id])}) &&
		slot_int8(scan.slot, message_col_log_id) == queue.log_id)
	{
		message_row_read(scan.slot, &row);
		/* a worker may run the job in the transaction that has taken it */
		if (message_is_leased(&row, now) || row_is_locked(scan.slot))
			remains = skip_while == SkipWhile::unfinished;
		else
			remains = job_due_end(&queue, &row, job_note_claim(&messages, scan.slot), row.attempts,
								  Max(now, row.visible_at)) == JobEnd::none;
	}
	index_scan_close(&scan);
	message_table_close(&messages);
	return remains;
}

/* An open producer must not stop other timers. Nor does its end wake us, so we come back. */
OccurrenceEnd
claim_key(const DueTimer *timer, const TimerMessage *message, TimestampTz *next)
{
	const KeyClaim claim = work_dedup_try_claim(&timer->tenant, timer->queue, job_of_timer(message));

	if (claim != KeyClaim::busy)
		return claim == KeyClaim::granted ? OccurrenceEnd::push : OccurrenceEnd::skip;
	due_lower(timer->mark.at);
	*next = Min(*next, GetCurrentTimestamp() + USECS_PER_SEC / 2);
	return OccurrenceEnd::held;
}

RuleState
open_rule(Occurrence *occurrence, const TimerName *timer, TimestampTz at, RowWait wait)
{
	const TimerName name = {timer->tenant, timer->queue, {timer->key.data + 1, timer->key.size - 1}};
	Recurrence recurrence;
	TimerLock lock;

	rule_table_open(&occurrence->rules, RowExclusiveLock);
	lock = rule_lock(&occurrence->rules, &name, &occurrence->rule, wait);
	if (lock != TimerLock::locked || !recurrence_of_rule(&occurrence->rule, &recurrence))
	{
		rule_table_close(&occurrence->rules);
		if (lock == TimerLock::locked)
			return RuleState::unreadable;
		return lock == TimerLock::held ? RuleState::held : RuleState::gone;
	}
	occurrence->at = at;
	/* after now, so that one message stands for all missed ones; after this one, in case the clock was set back */
	if (!recurrence_next(&recurrence, Max(GetCurrentTimestamp(), at), &occurrence->next))
		occurrence->next = DT_NOEND;
	for (occurrence->passed = 0;
		 occurrence->passed < max_passed && recurrence_next(&recurrence, at, &at) && at < occurrence->next;)
		if (occurrence->passed++ == 0)
			occurrence->first_passed = at;
	return RuleState::ready;
}

} // namespace

TimerName
rule_name_of(const RuleRow *rule)
{
	return {DatumGetUUIDP(rule->values[rule_col_tenant]), stored_name(rule->values[rule_col_queue]),
			stored_name(rule->values[rule_col_key])};
}

void
raise_unreadable_rule()
{
	raise_invalid(errmsg("could not read the cron rule"),
				  errhint("The server may not know its time zone. queen.declare_cron() replaces the rule."));
}

RuleState
occurrence_open(Occurrence *occurrence, const DueTimer *timer)
{
	const TimerName name = {&timer->tenant, timer->queue, timer->key};

	return open_rule(occurrence, &name, timer->deliver_at, RowWait::nobody);
}

bool
occurrence_await(Occurrence *occurrence, const TimerName *timer, TimestampTz at)
{
	const RuleState state = open_rule(occurrence, timer, at, RowWait::everybody);

	if (state == RuleState::unreadable)
		raise_unreadable_rule();
	return state == RuleState::ready;
}

void
occurrence_close(Occurrence *occurrence)
{
	rule_table_close(&occurrence->rules);
}

Datum
rule_content(const RuleRow *rule)
{
	const RuleColumn column = rule->nulls[rule_col_payload] ? rule_col_message : rule_col_payload;

	/* SQL may have removed both, and the rule's dead letter needs one */
	return rule->nulls[column] ? jsonb_parse("null") : rule->values[column];
}

Jsonb *
occurrence_headers(const RuleRow *rule, TimestampTz at, TimestampTz next)
{
	Jsonb *headers = rule->nulls[rule_col_headers] ? nullptr : DatumGetJsonbP(rule->values[rule_col_headers]);
	const char *key = json_string(TextDatumGetCString(rule->values[rule_col_key]));

	if (const int32 attempts = rule_options_of(rule).max_attempts; attempts != 0)
		headers = jsonb_with(headers, max_attempts_header, psprintf("%d", attempts));
	return jsonb_with(headers, cron_header,
					  psprintf("{\"timer_key\": %s, \"at\": %s, \"next\": %s}", key, json_time(at),
							   next == DT_NOEND ? "null" : json_time(next)));
}

void
occurrence_message(const Occurrence *occurrence, const core::Uuid &id, TimerMessage *message)
{
	const RuleRow *rule = &occurrence->rule;
	const RuleOptions options = rule_options_of(rule);

	*message = {id, stored_name(rule->values[rule_col_partition]), occurrence->at};
	message->raw = !rule->nulls[rule_col_payload];
	message->content = rule_content(rule);
	message->priority = options.priority;
	message->ttl = options.ttl;
	message->dedup_hash = options.dedup_hash;
	message->headers = occurrence_headers(rule, occurrence->at, occurrence->next);
}

void
occurrence_fill(const RuleRow *rule, TimestampTz at, TimerRow *row)
{
	const TimerName rule_name = rule_name_of(rule);
	const TimerName name = occurrence_name(&rule_name);
	const RuleOptions options = rule_options_of(rule);
	TimerMessage message = {message_id_mint(message_id_time()), stored_name(rule->values[rule_col_partition]), at};

	message.priority = options.priority;
	message.ttl = options.ttl;
	message.dedup_hash = options.dedup_hash;
	timer_row_fill(&name, &message, row);
}

void
occurrence_renew(TimerTable *timers, ItemPointerData tid, Occurrence *occurrence, RunOutcome outcome,
				 const core::Uuid &id, int32 ahead)
{
	RuleRow *rule = &occurrence->rule;
	CronRun run = {occurrence->at, outcome, id};

	if (outcome == RunOutcome::missed)
		run.skipped = Min(1 + occurrence->passed, max_passed);
	else if (outcome == RunOutcome::skipped)
		run.skipped = 1;
	else if (occurrence->passed > 0)
		/* these go first, because the run that follows makes up for them */
		cron_run_add(
			rule_name_of(rule),
			{.due_at = occurrence->first_passed, .outcome = RunOutcome::missed, .skipped = occurrence->passed});
	cron_run_add(rule_name_of(rule), run);
	if (occurrence->next != DT_NOEND)
	{
		TimerRow row;

		occurrence_fill(rule, occurrence->next, &row);
		/* an insertion would check its key against every earlier occurrence that an old snapshot keeps */
		row.tid = tid;
		timer_update(timers, &row);
	}
	else
		delete_row(timers->table, &tid);
	keyed_row_put(rule, rule_col_next_at, TimestampTzGetDatum(occurrence->next));
	rule->nulls[rule_col_next_at] = occurrence->next == DT_NOEND;
	if (outcome == RunOutcome::sent)
	{
		keyed_row_put(rule, rule_col_last_at, TimestampTzGetDatum(occurrence->at));
		keyed_row_put(rule, rule_col_last_id, uuid_to_datum(id));
	}
	keyed_row_put(rule, rule_col_ahead, Int32GetDatum(ahead));
	rule->nulls[rule_col_ahead] = ahead == 0;
	keyed_row_update(&occurrence->rules, rule);
}

void
occurrence_pass(TimerTable *timers, const TimerRow *timer, Occurrence *occurrence, bool pushed)
{
	occurrence_renew(timers, timer->tid, occurrence, pushed ? RunOutcome::sent : RunOutcome::cancelled,
					 uuid_from_datum(timer->values[timer_col_message_id]),
					 occurrence->at > GetCurrentTimestamp() ? rule_ahead(&occurrence->rule) + 1 : 0);
	occurrence_close(occurrence);
}

OccurrenceEnd
occurrence_take(TimerTable *timers, const DueTimer *timer, Snapshot snapshot, TimerMessage *message, TimestampTz *next)
{
	const TimestampTz now = GetCurrentTimestamp();
	Occurrence occurrence = {};
	RuleRow *rule = &occurrence.rule;
	OccurrenceEnd end;
	const RuleState state = occurrence_open(&occurrence, timer);
	ItemPointerData tid = timer->tid;

	if (state == RuleState::held)
		return OccurrenceEnd::held;
	if (state == RuleState::unreadable)
		raise_unreadable_rule();
	if (state == RuleState::gone)
		return delete_row_unless_locked(timers->table, &tid, snapshot) ? OccurrenceEnd::drop : OccurrenceEnd::held;
	occurrence_message(&occurrence, uuid_from_datum(UUIDPGetDatum(&timer->mark.id)), message);
	if (lock_row(timers->table, &tid, snapshot, false) != TM_Ok)
		end = OccurrenceEnd::held;
	else if (is_overdue_occurrence(timer, now) || is_missed(&occurrence, now))
		end = OccurrenceEnd::drop;
	else if (last_job_remains(rule, timer, snapshot, now))
		end = OccurrenceEnd::skip;
	else
		end = claim_key(timer, message, next);
	if (end == OccurrenceEnd::skip)
	{
		keyed_row_put(rule, rule_col_skipped, Int64GetDatum(rule_skipped(rule) + 1));
		keyed_row_put(rule, rule_col_last_skipped_at, TimestampTzGetDatum(occurrence.at));
	}
	if (end != OccurrenceEnd::held)
	{
		if (end == OccurrenceEnd::push)
			occurrence_renew(timers, tid, &occurrence, RunOutcome::sent, message->id);
		else
			occurrence_renew(timers, tid, &occurrence,
							 end == OccurrenceEnd::skip ? RunOutcome::skipped : RunOutcome::missed);
		*next = Min(*next, occurrence.next);
	}
	occurrence_close(&occurrence);
	return end;
}

} // namespace queen
