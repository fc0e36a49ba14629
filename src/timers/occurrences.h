/*
 * occurrences.h: the message of a rule's due occurrence, and its replacement by the next one.
 */
#ifndef QUEEN_TIMERS_OCCURRENCES_H
#define QUEEN_TIMERS_OCCURRENCES_H

#include "timer_store/cron_runs.h"
#include "timer_store/timer_rules.h"
#include "timers/due.h"

namespace queen
{

/* A due occurrence, and its rule, which this transaction has locked. */
struct Occurrence
{
	RuleTable rules;
	RuleRow rule;
	TimestampTz at;
	TimestampTz next; /* DT_NOEND if there is none */
	int64 passed;	  /* further ones that are due as well, and send no message of their own */
	TimestampTz first_passed;
};

enum class RuleState
{
	held, /* by another transaction */
	gone,
	unreadable,
	ready, /* occurrence_close must follow */
};

TimerName rule_name_of(const RuleRow *rule);

[[noreturn]] void raise_unreadable_rule();

/* Lock the rule of an occurrence, without waiting. */
RuleState occurrence_open(Occurrence *occurrence, const DueTimer *timer);
void occurrence_close(Occurrence *occurrence);

/* The rule's current message, with the id that the occurrence has promised, in the current memory context. */
void occurrence_message(const Occurrence *occurrence, const core::Uuid &id, TimerMessage *message);

/* Replace the occurrence's locked row by the next one, if any, update the rule, and record the run. */
void occurrence_renew(TimerTable *timers, ItemPointerData tid, Occurrence *occurrence, RunOutcome outcome,
					  const core::Uuid &id = {}, int32 ahead = 0);

/*
 * Lock the rule of an occurrence that a user runs or cancels, waiting if it is being fired. Returns false if the rule is
 * gone, and raises 22023 if it cannot be read. Otherwise occurrence_close or occurrence_pass must follow.
 */
bool occurrence_await(Occurrence *occurrence, const TimerName *timer, TimestampTz at);

/* Go on with the occurrence after this locked one, which that user has run or cancelled, and close. */
void occurrence_pass(TimerTable *timers, const TimerRow *timer, Occurrence *occurrence, bool pushed);

/* A new row for a rule's occurrence. */
void occurrence_fill(const RuleRow *rule, TimestampTz at, TimerRow *row);

/* The rule's payload, or else its message. */
Datum rule_content(const RuleRow *rule);

/* The rule's headers, with its max_attempts, plus "queen_cron": its key, and the times of this occurrence and the next (or DT_NOEND). */
Jsonb *occurrence_headers(const RuleRow *rule, TimestampTz at, TimestampTz next);

enum class OccurrenceEnd
{
	held, /* another transaction has locked it; nothing was done */
	drop,
	skip, /* the rule's last job, or one with its dedup_key, stands for it */
	push, /* the caller must push the message */
};

/* Replace a due occurrence by the next, and lower *next to its time. Raises 22023 if the rule cannot be read. */
OccurrenceEnd occurrence_take(TimerTable *timers, const DueTimer *timer, Snapshot snapshot, TimerMessage *message,
							  TimestampTz *next);

} // namespace queen

#endif
