/*
 * failures.h: what becomes of a timer that could not be pushed.
 */
#ifndef QUEEN_TIMERS_FAILURES_H
#define QUEEN_TIMERS_FAILURES_H

#include "queue/queues.h"
#include "timers/due.h"

namespace queen
{

enum class Failure
{
	system,	   /* resources, operator or I/O: other timers may fail too; costs no attempt */
	conflict,  /* a lock or a serialization failure; costs no attempt */
	permanent, /* costs an attempt */
};

Failure failure_of(int sqlerrcode);

/* A timer's queue. If it does not exist, id is 0 and kind is what the timer would create. */
struct QueueOfTimer
{
	int64 id;
	QueueKind kind;
};
QueueOfTimer timer_queue(const DueTimer *timer);

/*
 * Postpone a timer, or after its last attempt move it to the dead letters and return true. Does nothing if another
 * transaction has locked the row. Raises.
 */
bool timer_failed(TimerTable *timers, const DueTimer *timer, const ErrorData *error);

} // namespace queen

#endif
