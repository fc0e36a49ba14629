/*
 * watchdog.h: ending a handler's call at its time limit, when its job is cancelled, or when its process must exit.
 *
 * A function can catch a cancel, so the watchdog repeats it, and in the end terminates the process. Nothing here raises.
 */
#ifndef QUEEN_HANDLERS_WATCHDOG_H
#define QUEEN_HANDLERS_WATCHDOG_H

#include "server/pg.h"

namespace queen
{

enum class Interruption : int
{
	none,
	timeout,
	cancelled_job,
	exit,
};

/* In a handler's process, it also watches between calls, so that no lock can keep the process from exiting. */
void watchdog_start();

/* Have it look at the slot now. Safe in a signal handler. */
void watchdog_alert();

void watchdog_begin_call(int64 timeout);

/* Why the call was cancelled, if the watchdog did that. */
Interruption watchdog_interruption();
Interruption watchdog_end_call();

} // namespace queen

#endif
