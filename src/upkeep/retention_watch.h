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
 * One bounded step: read the feed, then continue a walk or apply retention to a batch of partitions. Commit after it,
 * because it may hold their locks. Returns the microseconds until the next step. Raises; they are then retried one by one.
 */
int64 retention_watch_step();

/* For any process: since when a partition of this database has been due, if that is too long; else 0. Never raises. */
TimestampTz retention_behind_since();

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
