/*
 * slow_log.h: a statement is not logged as slow for the time in which it has waited for messages.
 */
#ifndef QUEEN_SERVER_PROCESSES_SLOW_LOG_H
#define QUEEN_SERVER_PROCESSES_SLOW_LOG_H

#include "server/pg.h"

namespace queen
{

/* The current statement has slept for so many microseconds. Raises for memory only. */
void slow_log_excuse(int64 slept);

} // namespace queen

#endif
