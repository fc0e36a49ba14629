/*
 * moment.h: a snapshot that is only remembered, and so holds nothing back. It tells which segments had been committed.
 *
 * All functions raise. They work on a standby.
 */
#ifndef QUEEN_LOG_BROWSE_MOMENT_H
#define QUEEN_LOG_BROWSE_MOMENT_H

#include "log/browse/wal_point.h"
#include "log/catalog/push_feed.h"
#include "log/segments/log_reader.h"

namespace queen
{

/* Transaction ids have 64 bits here. */
struct Moment
{
	int64 xmax;				   /* the first transaction of those that had all not ended */
	LocalArray<int64> running; /* earlier ones that had not ended, in ascending order */
	TimestampTz at;			   /* after the snapshot was taken */
	FeedMark mark;			   /* the feed lists all later commits from here on, unless the epoch is 0 */
	WalPoint wal;
	int64 server_run;		 /* tells servers and their runs apart; 0: unknown */
	TimestampTz newest_push; /* no segment that it has is later, unless the clock had been set back */
};

/* The present moment. Returns its snapshot, registered. */
Snapshot moment_take(Moment *moment);

/* Had a transaction ended then that this standby has yet to see end? */
bool moment_is_ahead(const Moment *moment, const Moment *now);

/* If a moment is not in this server's past, make it one that is, as near to it as possible, and return true. */
bool moment_rejoin(Moment *moment, const Moment *now);

/* Make it a moment that has all segments up to its time, because its transaction ids mean nothing here. */
void moment_forget_ids(Moment *moment, const Moment *now);

/* Make sure that no crash undoes the committed segment in the slot. Writes only if its commit was asynchronous. */
void flush_commit_of(TupleTableSlot *slot);

/* A follower that has not called for so long is told about a doubt. */
inline constexpr int64 follower_absence = 30 * USECS_PER_SEC;

/*
 * Had the push of the segment in the slot been committed at that moment? now's snapshot must see the segment. Sets
 * *in_doubt if only its time says so, and its commit may have been under way.
 */
bool moment_has_segment(const Moment *moment, const Moment *now, const SegmentTable *segments, TupleTableSlot *slot,
						bool *in_doubt);

/*
 * Add a queue's partitions that were pushed to between two moments, and perhaps others. Returns false if the push feed
 * cannot tell them.
 */
bool moment_pushes_between(const Moment *earlier, const Moment *later, int64 queue_id,
						   LocalArray<int64> *partition_ids);

} // namespace queen

#endif
