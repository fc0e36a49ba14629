/*
 * targets.h: the partitions that a flush writes, from names to ids.
 */
#ifndef QUEEN_LOG_PUSH_TARGETS_H
#define QUEEN_LOG_PUSH_TARGETS_H

#include "log/push/known_names.h"
#include "log/push/push_buffer.h"
#include "server/pg.h"

namespace queen
{

/* A partition that is being written. */
struct FlushTarget
{
	const BufferedPartition *buffered;
	KnownName known; /* its partition_id is 0 until the name is resolved */
	bool keyed;		 /* dedup_keys were taken in this partition */
};

/*
 * Find or create all queues, then all partitions, in name order. targets[i] is for sorted[i], and stays unresolved if
 * counts[i] is 0. While preparing, only captures create names: other pushes to them have to wait until the second
 * phase. The result is palloc'ed. Raises.
 */
FlushTarget *targets_resolve(BufferedPartition **sorted, const uint64 *counts, int count, bool preparing);

/* Create a buffered queue and its buffered partitions now, instead of at the flush. Raises. */
void targets_create(const BufferedQueue *queue);

/* Find or create the names again after the partition or queue was deleted. Raises 40001 if keys were taken there. */
void target_resolve_again(FlushTarget *target, bool preparing);

} // namespace queen

#endif
