/*
 * browse.h: what list_messages and follow read from, and how they select the messages of a segment.
 *
 * All functions raise. They lock only tables, and work on a standby.
 */
#ifndef QUEEN_LOG_BROWSE_BROWSE_H
#define QUEEN_LOG_BROWSE_BROWSE_H

#include "log/catalog/partition_walk.h"
#include "log/segments/messages.h"
#include "log/segments/positions.h"
#include "log/segments/starts.h"
#include "message/filter.h"
#include "message/paging.h"
#include "queue/queues.h"

namespace queen
{

struct SelectedMessage
{
	const PartitionRow *partition;
	int64 offset;
	TimestampTz created_at; /* of its segment, which orders a listing */
	TimestampTz enqueued_at;
	FrameDatums parts;
};

struct Browse
{
	/* set by the caller */
	FunctionCallInfo fcinfo;
	Filter filter;
	ListPage page;
	bool keeps_text; /* put takes JSON text as well as jsonb */
	void (*put)(Browse *browse, const SelectedMessage *message);

	QueueRow queue;
	Snapshot snapshot;
	SegmentTable segments;
	PartitionTable partitions;
	LogPositions positions;
	IndexScan segment_scan; /* both with the snapshot, for any partition */
	IndexScan start_scan;
	int64 width; /* at least the number of partitions that may be selected */
	int corrupt; /* segments that were skipped */
	MemoryContext per_message;
};

/* Below this width, reading every partition is as cheap as reading the push feed. */
inline constexpr int64 min_wide = 256;

/* Call before taking the snapshot. */
void browse_lock();

/* Takes over a registered snapshot. Raises 42704 or 42809 unless there is such a log queue. */
void browse_open(Browse *browse, Name queue, Snapshot snapshot);
void browse_close(Browse *browse);

/* Find a partition by an id from anywhere. Returns false unless it is one of the log's. */
bool browse_find_partition(Browse *browse, int64 partition_id, PartitionRow *row);

/*
 * Examine the offsets [first, last] of a segment, from the last one if backward, and put the messages that the filter
 * selects, until the page is full or has examined enough. It must have room for one. Returns the offset examined last.
 * What is corrupt is skipped with a warning.
 */
int64 browse_segment(Browse *browse, const LogReader *segment, const PartitionRow *partition, int64 first, int64 last,
					 bool backward);

/* Call visit(row) for the partitions that may be selected, in id order from `first` on, until it returns false. */
template <typename Visit>
void
browse_each_partition(Browse *browse, int64 first, Visit visit)
{
	PartitionWalk walk;
	PartitionRow only;

	if (browse->filter.partition != nullptr)
	{
		if (partition_find(&browse->partitions, browse->queue.log_id, name_from_cstring(browse->filter.partition),
						   &only) &&
			only.partition_id >= first)
			(void) visit(&only);
		return;
	}
	partition_walk_open(&walk, browse->queue.log_id, first, browse->snapshot);
	for (const PartitionRow *row; (row = partition_walk_next(&walk)) != nullptr && visit(row);)
		;
	partition_walk_close(&walk);
}

} // namespace queen

#endif
