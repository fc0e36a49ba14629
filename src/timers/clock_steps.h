/*
 * clock_steps.h: keeps rules going after the server's clock was set back.
 */
#ifndef QUEEN_TIMERS_CLOCK_STEPS_H
#define QUEEN_TIMERS_CLOCK_STEPS_H

#include "timer_store/timer_rows.h"

namespace queen
{

/*
 * If the clock was set back since this process last looked, or it has never looked, bring forward the occurrences that
 * are now too far away. Returns the earliest new time, or DT_NOEND.
 */
TimestampTz rules_follow_clock(TimerTable *timers);

/* A transaction that called rules_follow_clock has ended. If it rolled back, its changes are made again. Never raises. */
void rules_follow_clock_ended(bool committed);

} // namespace queen

#endif
