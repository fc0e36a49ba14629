/*
 * clock_steps.cpp: keeps rules going after the server's clock was set back. See clock_steps.h and README.md.
 *
 * Raises. Locks: a rule's row, then its occurrence's, both without waiting. Runs in the pulse and in fire_timers().
 */
#include "timers/clock_steps.h"

#include "server/memory/row_context.h"
#include "server/processes/agenda.h"
#include "server/processes/clock_history.h"
#include "timers/occurrences.h"
#include "timers/recurrence.h"
#include "timers/timers.h"

namespace queen
{

namespace
{

/* Smaller steps repeat no time of a rule that follows elapsed time, and of one that names times of the day. */
constexpr int64 elapsed_tolerance = USECS_PER_MINUTE;
constexpr int64 daytime_tolerance = 3 * USECS_PER_HOUR;

/* When to try again for a rule that was locked. */
constexpr int64 locked_again = 5 * USECS_PER_SEC;

constinit ClockWatch clock_watch = {};
constinit int64 due_at = 0;		/* of the next pass, by the monotonic clock */
constinit bool changed = false; /* by this transaction */

/* Is the rule's next time further away than it can be? If so, find a new one. */
bool
is_stranded(const RuleRow *rule, TimestampTz now, Recurrence *recurrence, TimestampTz *next)
{
	TimestampTz furthest;

	if (rule->nulls[rule_col_next_at] || !recurrence_of_rule(rule, recurrence))
		return false;
	/* a whole interval from now, so that two messages are never closer than that */
	if (recurrence->spec.every > 0)
		recurrence->anchor = now;
	if (!recurrence_next(recurrence, now, next))
		return false;
	furthest = *next;
	if (recurrence->spec.every == 0 &&
		!recurrence_next(recurrence, now + (recurrence->spec.elapsed ? elapsed_tolerance : daytime_tolerance),
						 &furthest))
		return false;
	return DatumGetTimestampTz(rule->values[rule_col_next_at]) >
		   recurrence_skip(recurrence, furthest, rule_ahead(rule));
}

/* Returns false if another transaction has locked the rule or its occurrence. Lowers *earliest to its new time. */
bool
bring_forward(RuleTable *rules, TimerTable *timers, const TimerName *name, TimestampTz *earliest)
{
	const TimerName occurrence = occurrence_name(name);
	TimerLock lock;
	Recurrence recurrence;
	TimestampTz next;
	RuleRow rule;
	TimerRow old;
	TimerRow timer;

	lock = rule_lock(rules, name, &rule, RowWait::nobody);
	if (lock == TimerLock::locked)
		lock = timer_lock(timers, &occurrence, &old, RowWait::nobody);
	if (lock != TimerLock::locked || !is_stranded(&rule, GetCurrentTimestamp(), &recurrence, &next))
		return lock != TimerLock::held;
	changed = true;
	keyed_row_put(&rule, rule_col_anchor_at, TimestampTzGetDatum(recurrence.anchor));
	keyed_row_put(&rule, rule_col_next_at, TimestampTzGetDatum(next));
	keyed_row_update(rules, &rule);
	occurrence_fill(&rule, next, &timer);
	timer.tid = old.tid;
	timer_update(timers, &timer);
	*earliest = Min(*earliest, next);
	return true;
}

} // namespace

TimestampTz
rules_follow_clock(TimerTable *timers)
{
	TimestampTz earliest = DT_NOEND;
	MemoryContext per_row;
	RuleTable rules;
	const bool is_first = clock_watch.offset == 0;
	bool all = true;

	if (clock_watch.step() < 0)
		due_at = 0;
	if (monotonic_now() < due_at)
		return earliest;

	Agenda *agenda = agenda_attends() ? agenda_here() : nullptr;
	const int64 step = clock_history_update().step.noticed;

	/* a process may be started for each timer, which must not wait for a pass over all rules */
	if (agenda != nullptr && is_first && agenda->rules_followed == step)
	{
		due_at = PG_INT64_MAX;
		return earliest;
	}
	per_row = AllocSetContextCreate(CurrentMemoryContext, "queen rule", ALLOCSET_DEFAULT_SIZES);
	rule_table_open(&rules, RowExclusiveLock);
	table_each(Table::log_timer_rules, nullptr, [&](TupleTableSlot *slot) {
		with_row_context(per_row, [&] {
			Recurrence recurrence;
			TimestampTz next;
			RuleRow rule;

			keyed_row_copy(&rules, slot, &rule);
			if (is_stranded(&rule, GetCurrentTimestamp(), &recurrence, &next))
			{
				const TimerName name = {DatumGetUUIDP(rule.values[rule_col_tenant]),
										stored_name(rule.values[rule_col_queue]),
										stored_name(rule.values[rule_col_key])};

				all &= bring_forward(&rules, timers, &name, &earliest);
			}
		});
	});
	rule_table_close(&rules);
	MemoryContextDelete(per_row);
	due_at = all ? PG_INT64_MAX : monotonic_now() + locked_again;
	if (agenda != nullptr)
		agenda->rules_followed = all && !changed ? step : 0;
	if (!all)
		agenda_request(WorkerKind::pulse, GetCurrentTimestamp() + locked_again);
	return earliest;
}

void
rules_follow_clock_ended(bool committed)
{
	if (changed && !committed)
		due_at = 0;
	changed = false;
}

} // namespace queen
