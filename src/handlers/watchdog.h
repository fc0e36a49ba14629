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
	step_timeout,
	cancelled_job,
	exit,
	client, /* has cancelled run_handlers, or its statement_timeout has */
};

/* In a handler's process, it also watches between calls, so that no lock can keep the process from exiting. */
void watchdog_start();

/* In a client's session, it notes cancels in between. An error's code would not tell, since a function can change that. */
void watchdog_watch_client();
void watchdog_unwatch_client();

/* Have it look at the slot now. Safe in a signal handler. */
void watchdog_alert();

/* Between the calls for a batch, a cancel would strand its messages, so it has to wait. */
void watchdog_defer_cancels(bool defers);

void watchdog_begin_call(int64 timeout);

/* During a call: end it after this time, or with 0 at its own limit again. Returns false if it is being ended already. */
bool watchdog_limit_step(int64 timeout);

/* For the rest of the call. */
void watchdog_ignore_cancellations();

/* Why the call was cancelled, if the watchdog or the client did that. */
Interruption watchdog_interruption();
Interruption watchdog_end_call();

} // namespace queen

#endif
