/*
 * published.h: the last collection of each database, in shared memory of a fixed size.
 *
 * Only collectors write, and readers copy. Without preload the memory is the session's own, and holds the result of its
 * last queen.collect(). install_id is own_install_id().
 */
#ifndef QUEEN_MONITOR_PUBLISHED_H
#define QUEEN_MONITOR_PUBLISHED_H

#include "hotlist/pool.h"
#include "monitor/collection.h"

namespace queen
{

inline constexpr int published_most_databases = 64;

/*
 * The history of a database's collections. Durations are microseconds, and a time of 0 means never. The wall clock may
 * be set back, so waits, comparisons and ages use monotonic_now().
 */
struct CollectorRecord
{
	int64 attempted; /* last_attempt by monotonic_now() */
	int64 collected; /* collected_at by monotonic_now() */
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
	int64 queues; /* in the published collection */
	int64 left_out_queues;
	int64 left_out_groups;
	int last_sqlstate;
	char last_message[160];
	TimestampTz stats_reset;
};

struct CollectorAttempt
{
	Oid install_id;
	int64 began; /* by monotonic_now() */
	int64 rest;
};

/* Called once by _PG_init. */
void published_init();

/*
 * Replace this database's collection, unless that is newer than `collected`. Queues that do not fit are left out, the
 * newest first. Raises only without preload, for memory, before it changes anything.
 */
void publish_collection(const CollectorAttempt &attempt, const Collection *collection, int64 collected);

/* Record a failure; the last collection stays. Raises like publish_collection. */
void published_failure(const CollectorAttempt &attempt, const ErrorData *error);

/* A palloc'ed copy of this database's collection; empty if there is none. Raises for memory only. */
Collection published_collection(Oid install_id);

/* Returns false, and zeros, if no collection was attempted. Never raises. */
bool published_record(Oid install_id, CollectorRecord *record);

/* Does this database have a slot, or is one free? Never raises. */
bool published_has_slot();

/* Reset the counters in this database's record. Never raises. */
void published_reset_counts();

/* Free the slot of a database that no longer has a collector. Never raises. */
void published_forget(Oid database);

} // namespace queen

#endif
