/*
 * positions.cpp: where in a partition a cursor may stand. See positions.h.
 *
 * Raises. No locks but the tables'. Runs in backends and on a standby.
 */
#include "log/segments/positions.h"

#include "log/segments/segment_rows.h"
#include "log/segments/segment_times.h"
#include "log/segments/starts.h"
#include "server/tables/relations.h"

namespace queen
{
namespace
{
struct Span
{
	int64 base;
	int64 end;
	TimestampTz created_at;
	TimestampTz pushed_at; /* segment_time() */
};

/* The segment nearest to base_offset <op> offset: the last one for < and <=, the first one for >= and >. */
bool
find_span(const LogPositions *positions, int64 partition_id, StrategyNumber op, int64 offset, Snapshot snapshot,
		  Span *span)
{
	const bool backward = op == key_below || op == key_up_to;
	const auto read = [&](TupleTableSlot *slot) {
		*span = {slot_int8(slot, segment_col_base_offset), slot_int8(slot, segment_col_end_offset),
				 slot_int8(slot, segment_col_created_at), segment_time(slot)};
	};

	return find_row(positions->segments->table, positions->segments->index, {partition_id, {op, offset}}, read,
					snapshot, backward ? BackwardScanDirection : ForwardScanDirection);
}

/* Does the snapshot see the segment in the slot, or its version from before queen.erase rewrote it? */
bool
is_seen(const LogPositions *positions, int64 partition_id, TupleTableSlot *slot, Snapshot snapshot)
{
	Span span;

	return table_tuple_satisfies_snapshot(positions->segments->table, slot, snapshot) ||
		   find_span(positions, partition_id, BTEqualStrategyNumber, slot_int8(slot, segment_col_base_offset), snapshot,
					 &span);
}

/*
 * The first offset of the lowest segment in [first, to] that is our own or invisible to the snapshot; to + 1 if there
 * is none. Everything below a visible segment was in the index before the snapshot was taken, so a later dirty scan
 * misses nothing.
 */
int64
first_unsettled(const LogPositions *positions, int64 partition_id, int64 first, int64 to, Snapshot snapshot)
{
	const SegmentTable *segments = positions->segments;
	int64 result = to + 1;
	CursorWalk cursors;

	Assert(IsMVCCSnapshot(snapshot));
	Assert(first <= to);
	cursor_walk_open(&cursors, positions->cursors, partition_id, snapshot);
	if (!cursor_walk_passed(&cursors, to))
	{
		IndexScan scan;

		index_scan_open_dirty(&scan, segments->table, segments->index);
		index_scan_start(&scan, {partition_id, {key_up_to, to}});
		while (index_scan_next(&scan, BackwardScanDirection))
		{
			const int64 end = slot_int8(scan.slot, segment_col_end_offset);

			if (end < first || cursor_walk_passed(&cursors, end))
				break;
			if (row_is_own(scan.slot) || !is_seen(positions, partition_id, scan.slot, snapshot))
				result = slot_int8(scan.slot, segment_col_base_offset);
		}
		index_scan_close(&scan);
	}
	cursor_walk_close(&cursors);
	return result;
}

/* The offset before the first segment for which is_since(span) holds; ends->last if there is none. */
template <typename IsSince>
int64
bisect(const LogPositions *positions, int64 partition_id, const PartitionEnds *ends, Snapshot snapshot,
	   IsSince is_since)
{
	Span low; /* pushed before */
	Span high = {};

	if (!find_span(positions, partition_id, key_from, ends->first, snapshot, &low) || is_since(low))
		return ends->first - 1;
	if (!find_span(positions, partition_id, key_up_to, PG_INT64_MAX, snapshot, &high) || !is_since(high))
		return ends->last;
	/* low was pushed before the time, high since */
	for (;;)
	{
		const int64 middle = low.base + (high.base - low.base) / 2;
		Span span;

		if (!find_span(positions, partition_id, key_up_to, middle, snapshot, &span) || span.base <= low.base)
		{
			/* none between low and the middle: try the next one after it */
			if (!find_span(positions, partition_id, key_above, middle, snapshot, &span) || span.base >= high.base)
				return high.base - 1;
		}
		if (is_since(span))
			high = span;
		else
			low = span;
	}
}

} // namespace

void
log_positions_open(LogPositions *positions, SegmentTable *segments, const EraHandle *cursors)
{
	positions->segments = segments;
	positions->cursors = cursors;
	positions->starts = open_table(Table::log_starts, AccessShareLock);
	positions->starts_index = open_index(positions->starts, {start_col_partition_id + 1}, AccessShareLock);
}

void
log_positions_close(LogPositions *positions)
{
	index_close(positions->starts_index, AccessShareLock);
	table_close(positions->starts, NoLock);
}

void
log_ends(const LogPositions *positions, int64 partition_id, Snapshot snapshot, PartitionEnds *ends)
{
	IndexScan scan;
	LogStart start;

	*ends = {};
	index_scan_open(&scan, positions->starts, positions->starts_index, snapshot);
	log_start_find(&scan, partition_id, &start);
	index_scan_close(&scan);
	ends->first = start.offset;
	ends->last = ends->first - 1;
	/* not below the start, where an old snapshot may keep any number of deleted segments */
	index_scan_open(&scan, positions->segments->table, positions->segments->index, snapshot);
	ends->any = index_scan_first(&scan, {partition_id, {key_from, ends->first}}, BackwardScanDirection);
	if (ends->any)
	{
		ends->last = slot_int8(scan.slot, segment_col_end_offset);
		ends->newest_at = segment_time(scan.slot);
		ends->is_ahead = ends->newest_at != slot_int8(scan.slot, segment_col_created_at);
	}
	index_scan_close(&scan);
}

bool
log_time_after(const LogPositions *positions, int64 partition_id, int64 offset, Snapshot snapshot,
			   TimestampTz *created_at)
{
	Span span;
	bool found = find_span(positions, partition_id, key_up_to, offset + 1, snapshot, &span) && span.end > offset;

	found = found || find_span(positions, partition_id, key_above, offset + 1, snapshot, &span);
	if (found)
		*created_at =
			Min(span.pushed_at, segment_pushed_by(positions->segments, partition_id, span.base, span.pushed_at));
	return found;
}

int64
log_before_time(const LogPositions *positions, int64 partition_id, const PartitionEnds *ends, TimestampTz at,
				Snapshot snapshot)
{
	if (!ends->any || (ends->newest_at < at && !ends->is_ahead))
		return ends->last;
	return bisect(positions, partition_id, ends, snapshot, [&](const Span &span) { return span.created_at >= at; });
}

int64
log_before_push(const LogPositions *positions, int64 partition_id, const PartitionEnds *ends, TimestampTz at,
				Snapshot snapshot)
{
	/* such a time may be by the clock as it was before it was set back */
	if (is_from_future(at))
		return log_before_time(positions, partition_id, ends, at, snapshot);
	if (!ends->any || ends->newest_at < at)
		return ends->last;
	return bisect(positions, partition_id, ends, snapshot, [&](const Span &span) {
		return segment_pushed_by(positions->segments, partition_id, span.base, span.pushed_at) >= at;
	});
}

int64
log_settled(const LogPositions *positions, int64 partition_id, const PartitionEnds *ends, int64 offset,
			Snapshot snapshot)
{
	const int64 target = Max(Min(offset, ends->last), ends->first - 1);

	return target < ends->first ? target : first_unsettled(positions, partition_id, ends->first, target, snapshot) - 1;
}

int64
group_start_in(const LogPositions *positions, int64 partition_id, const GroupRow *group, const PartitionEnds *ends,
			   Snapshot snapshot, bool exact)
{
	int64 start;

	if (!group->has_start)
		return ends->first - 1;
	start = log_before_push(positions, partition_id, ends, group->start_at, snapshot);
	return exact ? log_settled(positions, partition_id, ends, start, snapshot) : start;
}

} // namespace queen
