/*
 * ends_watch.h: where each partition begins and ends, kept in the collector's memory.
 *
 * The push feed does not report deletions, nor the commit of a prepared push, so each refresh also reads the next page
 * of all partitions. Without preload there is no feed, and every collection walks all of them.
 */
#ifndef QUEEN_MONITOR_ENDS_WATCH_H
#define QUEEN_MONITOR_ENDS_WATCH_H

#include "server/containers.h"

namespace queen
{

struct WatchedEnds
{
	int64 partition_id;
	int64 log_id;
	int64 first;	 /* the first retained offset */
	int64 last = -1; /* first - 1 if the partition is empty */
	int64 last_base; /* where the last segment begins */
	TimestampTz first_at;
	TimestampTz last_at;
	double bytes_per_message; /* in the last segment, as stored */
	uint32 seen;			  /* see PartitionWatch */
	bool stale;				  /* it was pushed to since it was read */
	/* for log_states.cpp: a bit for each group that has a cursor here, valid in the pass of that number */
	uint32 pass;
	uint64 groups;
};

/* Read the feed, before the snapshot of a refresh. Returns the microseconds within which to call it again. Raises. */
int64 ends_watch_read();

/* One page of a walk, if one is needed. Returns whether more pages follow. Raises. */
bool ends_watch_walk();

/*
 * Read the stale partitions and a page of others. Returns all that are known. *version changes whenever one of them
 * does. Raises.
 */
const LocalHash<WatchedEnds> *ends_watch_refresh(Snapshot snapshot, uint64 *version);

/* Free the memory. Never raises. */
void ends_watch_forget();

} // namespace queen

#endif
