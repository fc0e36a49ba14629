/*
 * retention_watch.h: when retention is due in each partition, kept in the memory of the process that cleans up.
 *
 * Works only if queen is preloaded, because it needs the push feed.
 */
#ifndef QUEEN_UPKEEP_RETENTION_WATCH_H
#define QUEEN_UPKEEP_RETENTION_WATCH_H

#include "server/pg.h"

namespace queen
{

/*
 * One bounded step: read the feed, then continue a walk or apply retention to one partition. Commit after it, because
 * it may hold that partition's locks. Returns the microseconds until the next step. Raises; the partition is then
 * retried later.
 */
int64 retention_watch_step();

/* Only the tests' module reads this. */
struct RetentionWatchState
{
	int64 partitions; /* that are known */
	int64 queued;	  /* those of them that will be due */
	int64 walks;	  /* begun since the watch was started */
	bool walking;
};
void retention_watch_state(RetentionWatchState *state);

} // namespace queen

#endif
