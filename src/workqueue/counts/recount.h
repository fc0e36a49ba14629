/*
 * recount.h: repairing counts that do not agree with the messages.
 */
#ifndef QUEEN_WORKQUEUE_COUNTS_RECOUNT_H
#define QUEEN_WORKQUEUE_COUNTS_RECOUNT_H

#include "server/pg.h"

namespace queen
{

inline constexpr int64 all_logs = 0;

/*
 * Correct the counts of a queue's log, or of all logs, when this transaction commits. *repaired is the number of wrong
 * shards. If another session is repairing, dropping or purging the log, wait for it (QN002 after too long), or without
 * `wait` return false and change nothing in that log. Raises.
 */
bool recount_repair(int64 log_id, bool wait, int64 *repaired);

} // namespace queen

#endif
