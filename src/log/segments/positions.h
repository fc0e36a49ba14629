/*
 * positions.h: valid positions of a cursor: the beginning, the end, and the first message since a time. Only
 * log_settled scans segments, and only those that no cursor is known to have passed.
 *
 * Raises. Takes no lock but the tables' AccessShareLock. Works on a standby.
 */
#ifndef QUEEN_LOG_SEGMENTS_POSITIONS_H
#define QUEEN_LOG_SEGMENTS_POSITIONS_H

#include "log/catalog/groups.h"
#include "log/segments/cursors.h"
#include "log/segments/log_reader.h"
#include "server/pg.h"

namespace queen
{

struct LogPositions
{
	SegmentTable *segments;
	const EraHandle *cursors;
	Relation starts;
	Relation starts_index;
};

void log_positions_open(LogPositions *positions, SegmentTable *segments, const EraHandle *cursors);
void log_positions_close(LogPositions *positions);

/* What a snapshot sees of a partition. */
struct PartitionEnds
{
	int64 first; /* the first offset that is retained */
	int64 last;	 /* the last one, first - 1 without a segment */
	bool any;
	TimestampTz newest_at; /* segment_time() of the last segment */
	bool is_ahead;		   /* its created_at is later than that */
};

void log_ends(const LogPositions *positions, int64 partition_id, Snapshot snapshot, PartitionEnds *ends);

/* When the first message after an offset was pushed. Returns false if the snapshot sees none. */
bool log_time_after(const LogPositions *positions, int64 partition_id, int64 offset, Snapshot snapshot,
					TimestampTz *created_at);

/*
 * The offset before the first segment pushed at or after a time; ends->last if there is none. created_at never
 * decreases in a partition, so this is a binary search, with at most two probes for each bit of the offsets.
 */
int64 log_before_time(const LogPositions *positions, int64 partition_id, const PartitionEnds *ends, TimestampTz at,
					  Snapshot snapshot);

/* The same by the times of segment_times.h, which differ after the clock was set back. */
int64 log_before_push(const LogPositions *positions, int64 partition_id, const PartitionEnds *ends, TimestampTz at,
					  Snapshot snapshot);

/*
 * The valid cursor position nearest to offset: not before what is retained, not after the last visible message, and not
 * after any message that may still become visible (the gap rule). Scans back until it meets a cursor.
 */
int64 log_settled(const LogPositions *positions, int64 partition_id, const PartitionEnds *ends, int64 offset,
				  Snapshot snapshot);

/*
 * The committed offset of a group that has no cursor in the partition. Callers that write or delete need it exact:
 * never after a message that may still become visible. That may cost a scan.
 */
int64 group_start_in(const LogPositions *positions, int64 partition_id, const GroupRow *group,
					 const PartitionEnds *ends, Snapshot snapshot, bool exact);

} // namespace queen

#endif
