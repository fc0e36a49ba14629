/*
 * timers.h: what the files of this folder share.
 */
#ifndef QUEEN_TIMERS_TIMERS_H
#define QUEEN_TIMERS_TIMERS_H

#include "server/rights/rights.h"
#include "timer_store/timer_rows.h"

namespace queen
{

enum class TimerVerdict
{
	scheduled,
	rescheduled,
	kept,
	too_late,
};

/* The result of schedule and declare_cron: (verdict text, value). The value is null if it was too late. */
Datum timer_verdict_record(FunctionCallInfo fcinfo, TimerVerdict verdict, Datum value, bool is_null = false);

/* Check the first two arguments, queue and timer_key. */
TimerName timer_name_arguments(FunctionCallInfo fcinfo, Right right);

/* The result of cancel and unschedule_cron. */
Datum timer_cancel_verdict(TimerLock lock);

/* A text as a name, without checks or a copy. */
inline Name
stored_name(Datum datum)
{
	const text *value = DatumGetTextPP(datum);

	return {VARDATA_ANY(value), (int) VARSIZE_ANY_EXHDR(value)};
}

/* Compare bytes, as the indexes do. */
inline int
name_order(Name left, Name right)
{
	const int order = memcmp(left.data, right.data, (Size) Min(left.size, right.size));

	return order != 0 ? order : left.size - right.size;
}

} // namespace queen

#endif
