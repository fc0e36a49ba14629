/*
 * drop_lock.h: a heavyweight lock on a work queue's log, shared by enqueues and exclusive for a drop or purge.
 *
 * It is held to the end of the transaction. Waits last up to queen.flush_timeout, then raise QN002, naming `queue`.
 */
#ifndef QUEEN_QUEUE_DROP_LOCK_H
#define QUEEN_QUEUE_DROP_LOCK_H

#include "server/pg.h"

namespace queen
{

/* Block drops and purges. The caller must check afterwards that the queue still has this log. */
void drop_lock_shared(int64 log_id, const char *queue);

/* The same without waiting. Returns false if the queue is being dropped or purged. */
bool drop_lock_try_shared(int64 log_id);

/* Wait for all open transactions that have enqueued, and block new ones. */
void drop_lock_exclusive(int64 log_id, const char *queue);

} // namespace queen

#endif
