/*
 * moment.h: a snapshot that is only remembered, and so holds nothing back. It tells which segments had been committed.
 *
 * All functions raise. They work on a standby.
 */
#ifndef QUEEN_LOG_BROWSE_MOMENT_H
#define QUEEN_LOG_BROWSE_MOMENT_H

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
};

/* The present moment. Returns its snapshot, registered. */
Snapshot moment_take(Moment *moment);

/* Had the push of the segment in the slot been committed at that moment? now's snapshot must see the segment. */
bool moment_has_segment(const Moment *moment, const Moment *now, const SegmentTable *segments, TupleTableSlot *slot);

/*
 * Add a queue's partitions that were pushed to between two moments, and perhaps others. Returns false if the push feed
 * cannot tell them.
 */
bool moment_pushes_between(const Moment *earlier, const Moment *later, int64 queue_id,
						   LocalArray<int64> *partition_ids);

} // namespace queen

#endif
