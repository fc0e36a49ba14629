/*
 * delayed.cpp: a push or enqueue whose message is to be delivered later. See delayed.h.
 *
 * Raises. Locks: the timer's row, which is new. Runs in backends.
 */
#include "timer_store/delayed.h"

#include "message/json_text.h"
#include "message/storage.h"
#include "server/calls/uuids.h"
#include "server/settings.h"

namespace queen
{

TimestampTz
deliver_at_argument(FunctionCallInfo fcinfo, int deliver_at_arg, int delay_arg, TimestampTz now)
{
	TimestampTz at;

	if (PG_ARGISNULL(deliver_at_arg) == PG_ARGISNULL(delay_arg))
		raise_invalid(errmsg(PG_ARGISNULL(delay_arg) ? "neither deliver_at nor delay is given"
													 : "both deliver_at and delay are given"),
					  errhint("Specify either a time or an interval from now on."));
	if (!PG_ARGISNULL(deliver_at_arg))
		at = PG_GETARG_TIMESTAMPTZ(deliver_at_arg);
	else
		/* the server's operator follows the calendar for months, and checks the range */
		at = DatumGetTimestampTz(DirectFunctionCall2(timestamptz_pl_interval, TimestampTzGetDatum(now),
													 IntervalPGetDatum(PG_GETARG_INTERVAL_P(delay_arg))));
	if (TIMESTAMP_NOT_FINITE(at))
		raise_invalid(errmsg("%s must be finite", PG_ARGISNULL(delay_arg) ? "deliver_at" : "delay"),
					  errhint("A time in the past is allowed; such a timer is delivered immediately."));
	return at;
}

void
delayed_set_content(const TimerTable *timers, TimerRow *row, ValueForm form, Datum content)
{
	TimerColumn column = timer_content_column(form == ValueForm::bytes, form == ValueForm::text);

	if (form == ValueForm::text && column_has_readers(timers->table, timer_col_message))
	{
		column = timer_col_message;
		content = JsonbPGetDatum(json_datum_to_jsonb(content));
	}
	row->nulls[timer_col_message] = row->nulls[timer_col_payload] = row->nulls[timer_col_message_text] = true;
	keyed_row_put(row, column, compress_if_medium(timers->table, column, content));
}

void
delayed_add(DelayedWriter *delayed, Name queue, const TimerMessage *message)
{
	const TimerName name = {setting_tenant(), queue, name_from_cstring(uuid_text(message->id))};
	TimerRow row;

	timer_row_fill(&name, message, &row);
	if (!delayed->open)
	{
		MemoryContext caller = MemoryContextSwitchTo(delayed->context);

		timer_table_open(&delayed->timers, RowExclusiveLock);
		table_writer_open(&delayed->writer, delayed->timers.table, delayed->timers.columns, false);
		delayed->open = true;
		MemoryContextSwitchTo(caller);
	}
	delayed_set_content(&delayed->timers, &row, value_form(message->raw, message->is_text), message->content);
	timer_prepare_write(&row);
	table_writer_add(&delayed->writer, &delayed->batch, row.values, row.nulls);
}

void
delayed_flush(DelayedWriter *delayed)
{
	if (!delayed->open)
		return;
	table_writer_flush(&delayed->writer, &delayed->batch);
	CommandCounterIncrement();
}

void
delayed_close(DelayedWriter *delayed)
{
	if (!delayed->open)
		return;
	delayed_flush(delayed);
	row_batch_close(&delayed->batch);
	table_writer_close(&delayed->writer);
	timer_table_close(&delayed->timers);
}

void
timer_insert_delayed(Name queue, const TimerMessage *message)
{
	DelayedWriter delayed = {CurrentMemoryContext};

	delayed_add(&delayed, queue, message);
	delayed_close(&delayed);
}

} // namespace queen
