/*
 * tail_loader.h: filling the tail cache ahead of pushes, so that the first one to a partition after a restart is as
 * cheap as any other.
 */
#ifndef QUEEN_LOG_SEGMENTS_TAIL_LOADER_H
#define QUEEN_LOG_SEGMENTS_TAIL_LOADER_H

#include "log/segments/ends_walk.h"
#include "log/segments/tail_cache.h"

namespace queen
{

/*
 * Cache the names and tails of the walk's current page, as far as there is free room. The permit must be older than the
 * walk's snapshot. Skips partitions that are locked, and holds the locks of a few others briefly. Raises. Not on a
 * standby.
 */
void tails_load(const EndsWalk *walk, int64 queue_id, NamingPermit permit);

} // namespace queen

#endif
