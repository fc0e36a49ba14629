/*
 * segment_times.cpp: when a segment was pushed. See segment_times.h.
 *
 * Raises. No locks but the table's. Runs in backends, workers and on a standby.
 */
#include "log/segments/segment_times.h"

#include "log/segments/segment_rows.h"

namespace queen
{

namespace
{

/* A dated segment after an undated one, by bisection: the first, unless the clock was set back more than once. */
DatedSegment
find_dated(const SegmentTable *segments, int64 partition_id, int64 undated)
{
	DatedSegment dated = {PG_INT64_MAX, DT_NOEND};
	IndexScan scan;

	index_scan_open(&scan, segments->table, segments->index);
	for (int64 probe = dated.base; probe > undated; probe = undated + (dated.base - undated) / 2)
		if (index_scan_first(&scan, {partition_id, {key_above, undated}, {key_up_to, probe}}, BackwardScanDirection) &&
			!is_from_future(segment_time(scan.slot)))
			dated = {slot_int8(scan.slot, segment_col_base_offset), segment_time(scan.slot)};
		else
			undated = probe;
	index_scan_close(&scan);
	return dated;
}

} // namespace

TimestampTz
segment_time(TupleTableSlot *slot)
{
	const SegmentRow row(slot);
	const TimestampTz created_at = DatumGetTimestampTz(row.values[segment_col_created_at]);

	if (row.nulls[segment_col_pushed_at] || !is_from_future(created_at))
		return created_at;
	return DatumGetTimestampTz(row.values[segment_col_pushed_at]);
}

TimestampTz
segment_pushed_by(const SegmentTable *segments, int64 partition_id, int64 base, TimestampTz time, DatedSegment *next)
{
	if (!is_from_future(time))
		return time;
	if (next == nullptr)
		return find_dated(segments, partition_id, base).at;
	if (next->base <= base)
		*next = find_dated(segments, partition_id, base);
	return next->at;
}

} // namespace queen
