/*
 * published.h: the last collection of each database, in shared memory of a fixed size.
 *
 * Only collectors write, and readers copy. Without preload the memory is the session's own, and holds the result of its
 * last queen.collect(). tables is own_tables().
 */
#ifndef QUEEN_MONITOR_PUBLISHED_H
#define QUEEN_MONITOR_PUBLISHED_H

#include "hotlist/pool.h"
#include "monitor/collection.h"

namespace queen
{

inline constexpr int snapshot_most_databases = 64;

/*
 * The history of a database's collections. Durations are microseconds, and a time of 0 means never. The wall clock may
 * be set back, so waits, comparisons and ages use hotlist_now().
 */
struct CollectorRecord
{
	int64 attempted; /* last_attempt by hotlist_now() */
	int64 collected; /* collected_at by hotlist_now() */
	bool failing;	 /* the last attempt failed */
	int64 attempts;
	int64 failures;
	TimestampTz last_attempt; /* its end */
	TimestampTz collected_at;
	TimestampTz last_failure;
	int64 rest; /* the keeper's minimum pause after the last attempt */
	int64 last_took;
	int64 longest;
	int64 total;
	int64 queues; /* in the snapshot */
	int64 left_out_queues;
	int64 left_out_groups;
	int last_sqlstate;
	char last_message[160];
	TimestampTz stats_reset;
};

struct CollectorAttempt
{
	Oid tables;
	int64 began; /* by hotlist_now() */
	int64 rest;
};

/* Called once by _PG_init. */
void snapshot_init();

/*
 * Replace this database's snapshot, unless that is newer than `collected`. Queues that do not fit are left out, the
 * newest first. Raises only without preload, for memory, before it changes anything.
 */
void snapshot_publish(const CollectorAttempt &attempt, const Collection *collection, int64 collected);

/* Record a failure; the last snapshot stays. Raises like snapshot_publish. */
void snapshot_failed(const CollectorAttempt &attempt, const ErrorData *error);

/* A palloc'ed copy of this database's snapshot; empty if there is none. Raises for memory only. */
Collection snapshot_read(Oid tables);

/* Returns false, and zeros, if no collection was attempted. Never raises. */
bool snapshot_record(Oid tables, CollectorRecord *record);

/* Does this database have a slot, or is one free? Never raises. */
bool snapshot_has_place();

/* Reset the counters in this database's record. Never raises. */
void snapshot_reset_counts();

/* Free the slot of a database that no longer has a collector. Never raises. */
void snapshot_forget(Oid database);

} // namespace queen

#endif
