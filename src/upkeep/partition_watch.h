/*
 * partition_watch.h: an entry for each partition, kept up to date in the memory of one process. Retention and the
 * collector share it, so that the keeper walks the partitions once for both.
 *
 * The push feed names the partitions that have changed. At the start, and whenever the feed has lost something, a walk
 * visits all partitions, a page at a time; an entry that a complete walk has not seen belongs to a partition that is
 * gone. The feed does not report deletions by other processes, nor the commit of a prepared push, so each refresh also
 * reads the next page of all partitions. Without preload there is no feed, and a walk is always needed.
 *
 * Raises. Locks: the feed's while it is read, and AccessShareLock on tables. Works on a standby.
 */
#ifndef QUEEN_UPKEEP_PARTITION_WATCH_H
#define QUEEN_UPKEEP_PARTITION_WATCH_H

#include "server/memory/containers.h"

namespace queen
{

struct WatchedPartition
{
	int64 partition_id;
	int64 queue_id;
	int64 log_id;	 /* 0 until it is first read */
	int64 first;	 /* the first retained offset */
	int64 last = -1; /* first - 1 if the partition is empty */
	int64 last_base; /* where the last segment begins */
	TimestampTz first_at;
	TimestampTz last_at;
	double bytes_per_message; /* in the last segment, as stored */
	uint32 seen;			  /* the number of the last walk that saw it */
	bool stale;				  /* it has changed since it was read */

	/* for retention_watch.cpp */
	bool in_line;
	bool goes_alone; /* it was locked, or in a step that failed */
	bool is_busy;	 /* pushes have committed since then, so its lock changes hands */
	TimestampTz due = DT_NOEND;
	pairingheap_node node;
	TimestampTz pending_since; /* when it became due, until nothing more is; else 0 */
	dlist_node pending;

	/* for log_states.cpp: a bit for each group that has a cursor here, valid in the pass of that number */
	uint64 groups;
	uint32 pass;
	bool is_completed; /* by all groups, when it had these ends */
};

/* Is told what the watch learns, whoever has asked it to. */
struct WatchListener
{
	void (*start)(MemoryContext context); /* which lasts as long as the entries */
	void (*pushed)(WatchedPartition *entry);
	void (*walked)(WatchedPartition *entry, TimestampTz used_at); /* when it was last used, if it is empty */
	void (*gone)(WatchedPartition *entry);						  /* must not raise */
};

/*
 * Call this first in each transaction. Starts over on first use, and if the extension was recreated. A new listener is
 * told of all partitions by a walk.
 */
void partition_watch_start(const WatchListener *listener = nullptr);

/* Take snapshots after this. Returns the microseconds within which to call it again, so that the feed loses nothing. */
int64 partition_watch_read_feed();

void partition_watch_need_walk();

/*
 * The microseconds until the next page of a walk is to be read; PG_INT64_MAX if no walk is needed. Walks take about one
 * part in `share` of the time.
 */
int64 partition_watch_walk_delay(int64 share);

/* Begin or continue a walk; with a listener, it may also fill the tail cache. Returns whether more pages follow. */
bool partition_watch_walk();

/*
 * Read the stale partitions and a page of others. Returns all that are known. *version changes whenever one of them
 * does.
 */
const LocalHash<WatchedPartition> *partition_watch_refresh(Snapshot snapshot, uint64 *version);

/* This process has changed the partition, or found it gone. */
void partition_watch_touch(WatchedPartition *entry);
void partition_watch_remove(WatchedPartition *entry);

struct WatchState
{
	int64 partitions;
	int64 walks; /* begun since the watch was started */
	bool walking;
	TimestampTz walked_at; /* when the last one ended */
};

WatchState partition_watch_state();

/* Free the memory, and dismiss the listener. Never raises. */
void partition_watch_forget();

} // namespace queen

#endif
