/*
 * few_cursors.h: the cursors that a look at one log queue reads, so that its cost does not grow with the partitions.
 */
#ifndef QUEEN_MONITOR_FEW_CURSORS_H
#define QUEEN_MONITOR_FEW_CURSORS_H

#include "queue/queues.h"
#include "server/memory/containers.h"

namespace queen
{

/* The cursor need not exist. */
struct CursorKey
{
	int64 partition_id;
	int64 group_id;
};

/* List each group in each partition. Returns false, and lists none, if that would be more than 1,000. Raises. */
bool few_cursors_list(const QueueRow *queue, Snapshot snapshot, LocalArray<CursorKey> *keys);

/* Those that the last collection has kept as blocked, the greatest lag of each group first. Raises for memory only. */
LocalArray<CursorKey> few_cursors_blocked(const QueueRow *queue);

} // namespace queen

#endif
