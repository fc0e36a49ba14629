/*
 * guessed_logs.h: turning a log that a timer has created into a work queue.
 */
#ifndef QUEEN_ADMIN_GUESSED_LOGS_H
#define QUEEN_ADMIN_GUESSED_LOGS_H

#include "queue/queues.h"

namespace queen
{

/*
 * Replace the row by that of the work queue. If it is still a log's afterwards, the caller must raise, to undo what has been
 * done. Raises QN002.
 */
void guessed_log_convert(QueueRow *row);

} // namespace queen

#endif
