/*
 * fan_in.h: reading queen.job_news. See README.md. All functions that open tables raise.
 */
#ifndef QUEEN_WORKQUEUE_FLOWS_FAN_IN_H
#define QUEEN_WORKQUEUE_FLOWS_FAN_IN_H

#include "core/task_schedule.h"

namespace queen
{

/* The pulse's task, and whether it should run early. */
core::Micros fan_in_task(core::Micros now);
bool fan_in_has_news();

/* For an attendant that leaves: when the task must run next. */
core::Micros fan_in_due();

/*
 * Return when the news so far have had their effect, except where open transactions are in the way. If there is a pulse,
 * this reads only the transaction's own news, and waits for the pulse up to queen.flush_timeout.
 */
void fan_in_settle();

} // namespace queen

#endif
