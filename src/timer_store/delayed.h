/*
 * delayed.h: a message that is pushed or enqueued for later: it becomes a timer with a key of its own.
 */
#ifndef QUEEN_TIMER_STORE_DELAYED_H
#define QUEEN_TIMER_STORE_DELAYED_H

#include "message/printable.h"
#include "timer_store/timer_rows.h"

namespace queen
{

/* The time that either deliver_at or delay specifies. Raises 22023 for neither, both, or an infinite time. */
TimestampTz deliver_at_argument(FunctionCallInfo fcinfo, int deliver_at_arg, int delay_arg,
								TimestampTz now = GetCurrentTimestamp());

/* Replace a timer's content, in the form that message_set_content would choose for a job. */
void delayed_set_content(const TimerTable *timers, TimerRow *row, ValueForm form, Datum content);

/* Inserts messages as timers whose keys are their ids as text. Initialize it with the memory context that outlives it. */
struct DelayedWriter
{
	MemoryContext context;
	bool open; /* from the first message on */
	TimerTable timers;
	TableWriter writer;
	RowBatch batch;
};

void delayed_add(DelayedWriter *delayed, Name queue, const TimerMessage *message);

/* Both make the timers that were added so far visible to this transaction. */
void delayed_flush(DelayedWriter *delayed);
void delayed_close(DelayedWriter *delayed);

/* The same for a single message. */
void timer_insert_delayed(Name queue, const TimerMessage *message);

} // namespace queen

#endif
