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
 * Any holder but an append may delete segments or write log_start, so partition_lock evicts the cached tail. No new one
 * can be cached until the lock is released.
 */
bool partition_lock(int64 partition_id);
bool partition_lock_for_append(int64 partition_id);
void partition_unlock(int64 partition_id);

/* Likewise for the seek lock, which blocks no push. To hold both, take this one first. */
bool partition_seek_lock(int64 partition_id);
void partition_seek_unlock(int64 partition_id);

/* Raise QN002 for a timeout on either lock. */
[[noreturn]] void raise_partition_locked(const char *partition, const char *queue);

} // namespace queen

#endif
