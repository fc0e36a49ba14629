/*
 * recurrence.h: when a rule is due: the core's cron, in the server's own time zones.
 */
#ifndef QUEEN_TIMERS_RECURRENCE_H
#define QUEEN_TIMERS_RECURRENCE_H

#include "core/cron.h"
#include "timer_store/timer_rules.h"

namespace queen
{

struct Recurrence
{
	core::CronSpec spec;
	pg_tz *zone;
	TimestampTz anchor;
};

/* Parse a user's arguments; @every counts from anchor. Raises 22023 for an invalid rule or time zone. */
void recurrence_arguments(const text *cron, Name timezone, TimestampTz anchor, Recurrence *recurrence);

/*
 * Parse a stored rule. Raises for memory only. Returns false if it is unreadable: a restored rule may name a time zone
 * that this server does not know.
 */
bool recurrence_of_rule(const RuleRow *rule, Recurrence *recurrence);

/* The first occurrence after a time. Returns false if there is none. Never raises. */
bool recurrence_next(const Recurrence *recurrence, TimestampTz after, TimestampTz *next);

/* The latest that a rule's next time can be, if first follows now and so many were taken ahead of time. Never raises. */
TimestampTz recurrence_skip(const Recurrence *recurrence, TimestampTz first, int32 ahead);

} // namespace queen

#endif
