/*
 * partition_lock.h: a partition's two heavyweight locks. One serializes appending and deleting segments. The other
 * keeps seeks from moving a cursor back while segments are deleted because cursors have passed them.
 */
#ifndef QUEEN_LOG_SEGMENTS_PARTITION_LOCK_H
#define QUEEN_LOG_SEGMENTS_PARTITION_LOCK_H

#include "server/pg.h"

namespace queen
{

/*
 * Lock the partition until partition_unlock or the end of the transaction. Returns false after queen.flush_timeout.
 *
 * An append that finds a cached tail takes only the tail lock. So partition_lock waits for that, too, and evicts the
 * tail; no other process can cache a new one until the lock is released. partition_lock_for_append leaves both steps
 * to its caller.
 */
bool partition_lock(int64 partition_id);
bool partition_lock_for_append(int64 partition_id);
void partition_unlock(int64 partition_id);

/* Likewise for the seek lock, which blocks no push. To hold both, take this one first. */
bool partition_seek_lock(int64 partition_id);
void partition_seek_unlock(int64 partition_id);

/* For assertions: does this process hold the partition's lock, or its seek lock? */
bool holds_partition_lock(int64 partition_id);
bool holds_seek_lock(int64 partition_id);

/* Raise QN002 for a timeout on either lock, or on the tail lock. */
[[noreturn]] void raise_partition_locked(const char *partition, const char *queue);

} // namespace queen

#endif
