/*
 * delayed.h: a push whose message is to be delivered later: it becomes a timer with a key of its own.
 */
#ifndef QUEEN_TIMER_STORE_DELAYED_H
#define QUEEN_TIMER_STORE_DELAYED_H

#include "timer_store/timer_rows.h"
#include "server/pg.h"

namespace queen
{

/* The time that either deliver_at or delay specifies. Raises 22023 for neither, both, or an infinite time. */
TimestampTz deliver_at_argument(FunctionCallInfo fcinfo, int deliver_at_arg, int delay_arg);

/* Insert the message as a timer whose key is its id as text. */
void push_later(Name queue, const TimerMessage *message);

} // namespace queen

#endif
