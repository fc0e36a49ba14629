/*
 * delayed.cpp: a push whose message is to be delivered later. See timer_insert_delayed.h.
 *
 * Raises. Locks: the timer's row, which is new. Runs in backends.
 */
#include "timer_store/delayed.h"

#include "server/settings.h"
#include "server/uuids.h"

namespace queen
{

TimestampTz
deliver_at_argument(FunctionCallInfo fcinfo, int deliver_at_arg, int delay_arg, TimestampTz now)
{
	TimestampTz at;

	if (PG_ARGISNULL(deliver_at_arg) == PG_ARGISNULL(delay_arg))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg(PG_ARGISNULL(delay_arg) ? "neither deliver_at nor delay is given"
													   : "both deliver_at and delay are given"),
						errhint("Specify either a time or an interval from now on.")));
	if (!PG_ARGISNULL(deliver_at_arg))
		at = PG_GETARG_TIMESTAMPTZ(deliver_at_arg);
	else
		/* the server's operator follows the calendar for months, and checks the range */
		at = DatumGetTimestampTz(DirectFunctionCall2(timestamptz_pl_interval, TimestampTzGetDatum(now),
													 IntervalPGetDatum(PG_GETARG_INTERVAL_P(delay_arg))));
	if (TIMESTAMP_NOT_FINITE(at))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s must be finite", PG_ARGISNULL(delay_arg) ? "deliver_at" : "delay"),
						errhint("A time in the past is allowed; such a timer is delivered immediately.")));
	return at;
}

void
timer_insert_delayed(Name queue, const TimerMessage *message)
{
	const char *key = uuid_text(message->id);
	const TimerName name = {setting_tenant(), queue, name_from_cstring(key)};
	TimerTable timers;
	TimerRow row;

	timer_row_fill(&name, message, &row);
	timer_table_open(&timers, RowExclusiveLock);
	if (!timer_insert(&timers, &row))
		ereport(ERROR, (errcode(ERRCODE_UNIQUE_VIOLATION), errmsg("timer \"%s\" already exists", key),
						errhint("A message id is drawn at random: try again.")));
	timer_table_close(&timers);
}

} // namespace queen
