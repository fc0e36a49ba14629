/*
 * fire.h: delivering due timers to their queues.
 */
#ifndef QUEEN_TIMERS_FIRE_H
#define QUEEN_TIMERS_FIRE_H

#include "server/pg.h"

namespace queen
{

/* The outcome of a step. */
struct FireStep
{
	int64 fired;
	int64 failed;	  /* postponed, or moved to the dead letters */
	int64 dropped;	  /* overdue (queen.overdue_limit), or skipped occurrences */
	int64 made;		  /* queues created */
	bool more;		  /* call again at once */
	bool paused;	  /* a general failure: call again in a second */
	bool complete;	  /* next is reliable */
	TimestampTz next; /* the next due time that was seen, or DT_NOEND */
};

/*
 * Push and delete up to most due timers, and no more than queen.timer_batch. Commit afterwards. The push buffer must be
 * empty (25000), or its messages would be flushed with the timers. Raises errors that no timer has caused.
 */
void fire_step(int64 most, FireStep *step);

} // namespace queen

#endif
