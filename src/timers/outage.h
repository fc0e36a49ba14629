/*
 * outage.h: a run of failed attempts to fire a database's timers, as at the wraparound limit.
 *
 * Such failures cannot be stored with the timers, and outlast a worker, so they are kept in shared memory.
 */
#ifndef QUEEN_TIMERS_OUTAGE_H
#define QUEEN_TIMERS_OUTAGE_H

#include "server/pg.h"

namespace queen
{

struct TimerOutage
{
	TimestampTz since;
	int64 failures;
	bool is_logged;
	char error[200]; /* the last one */
};

/* Called once by _PG_init. */
void timer_outage_init();

/* A worker begins a step. It counts as failed unless its transaction commits without a noted error. Raises. */
void timer_outage_watch();
void timer_outage_note(const ErrorData *error);

/* Returns false unless several steps in a row have failed, and none has succeeded since. Raises. */
bool timer_outage_find(TimerOutage *outage);

} // namespace queen

#endif
