/*
 * segment_times.h: when a segment was pushed, even if the clock has been set back. See README.md.
 *
 * Raises. No locks but the table's. Works on a standby.
 */
#ifndef QUEEN_LOG_SEGMENTS_SEGMENT_TIMES_H
#define QUEEN_LOG_SEGMENTS_SEGMENT_TIMES_H

#include "log/segments/log_reader.h"
#include "server/clock_steps.h"

namespace queen
{

/* Its created_at, or its pushed_at while the former is from the future. If the result is, too, the segment is undated. */
TimestampTz segment_time(TupleTableSlot *slot);

/* A dated segment. Those before it are at least as old. */
struct DatedSegment
{
	int64 base = -1;
	TimestampTz at = DT_NOEND;
};

/*
 * The latest time at which the segment with this base offset and segment_time can have been pushed; DT_NOEND if it is
 * undated, and so is the partition's newest. A caller that goes forward spares the search by passing the same *next.
 */
TimestampTz segment_pushed_by(const SegmentTable *segments, int64 partition_id, int64 base, TimestampTz time,
							  DatedSegment *next = nullptr);

} // namespace queen

#endif
