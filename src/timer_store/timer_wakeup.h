/*
 * timer_wakeup.h: telling the process that fires timers that one is due sooner than it expects. Needs preload.
 *
 * A transaction that has inserted, changed or locked timers reports their earliest time when it ends, and when it rolls
 * back to a savepoint. A rollback matters because the firing process may have skipped the locked rows.
 */
#ifndef QUEEN_TIMER_STORE_TIMER_WAKEUP_H
#define QUEEN_TIMER_STORE_TIMER_WAKEUP_H

#include "server/pg.h"
#include "server/transactions/xact.h"

namespace queen
{

extern const TransactionParticipant timer_wakeup_participant;

/* Note that this transaction writes or locks a timer that is due at this time. Raises only for memory. */
void timer_wakeup_note(TimestampTz at);

/* For the firing process: was a time reported that is before its planned wakeup? */
bool timer_wakeup_exists();

/* The earliest time reported since the last call, or DT_NOEND. Call it before taking a snapshot. */
TimestampTz timer_wakeup_heard();

/*
 * Publish the planned wakeup, and when a successor would have to start. Returns false, and the caller must not sleep, if
 * an earlier time has been reported.
 */
bool timer_wakeup_sleep(TimestampTz until, TimestampTz next);

} // namespace queen

#endif
