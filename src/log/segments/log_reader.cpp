/*
 * log_reader.cpp: a partition's segments in offset order, by the gap rule. See log_reader.h.
 *
 * Raises. No locks but the table's. Runs in backends and on a standby.
 */
#include "log/segments/log_reader.h"

#include "log/segments/segment_rows.h"
#include "log/segments/segment_times.h"
#include "server/tables/relations.h"
#include "server/transactions/test_mode.h"

namespace queen
{

void
segment_table_open(SegmentTable *segments)
{
	segments->table = open_table(Table::log_segments, AccessShareLock);
	segments->index =
		open_index(segments->table, {segment_col_partition_id + 1, segment_col_base_offset + 1}, AccessShareLock);
}

void
segment_table_close(SegmentTable *segments)
{
	index_close(segments->index, AccessShareLock);
	table_close(segments->table, NoLock);
}

namespace
{

void
drop_kept_frames(LogReader *reader)
{
	if (reader->kept != nullptr)
		segment_frames_close(reader->kept);
	reader->kept = nullptr;
}

void
close_scan(LogReader *reader)
{
	if (reader->scan_open)
		index_scan_close(&reader->scan);
	reader->scan_open = false;
	reader->scanning_forward = false;
	reader->after_segment = false;
	reader->ended = false;
}

void
new_snapshot(LogReader *reader)
{
	close_scan(reader);
	if (reader->snapshot != nullptr)
		UnregisterSnapshot(reader->snapshot);
	reader->snapshot = register_latest_snapshot();
}

/* Position the scan on (partition, base_offset <op> offset). */
void
start_scan(LogReader *reader, StrategyNumber strategy, int64 offset)
{
	IndexScan *scan = &reader->scan;

	if (!reader->scan_open)
		index_scan_open(scan, reader->segments->table, reader->segments->index, reader->snapshot);
	reader->scan_open = true;
	index_scan_start(scan, {reader->partition_id, {strategy, offset}});
}

enum class Gap
{
	permanent,
	running,
	committed_since,
};

/* Scan [reader->want, limit) with a dirty snapshot. A segment that begins below want may reach into it. */
Gap
look_into_gap(LogReader *reader, int64 limit)
{
	IndexScan scan;
	Gap gap = Gap::permanent;

	Assert(reader->want < limit);
	index_scan_open_dirty(&scan, reader->segments->table, reader->segments->index);
	index_scan_start(&scan,
					 {reader->partition_id, {key_below, limit}, {key_above, reader->want - core::segment_max_frames}});
	/* backwards, so that the last row met is the lowest, which decides */
	while (index_scan_next(&scan, BackwardScanDirection))
	{
		if (slot_int8(scan.slot, segment_col_end_offset) < reader->want)
			break;
		gap = dirty_row_owner(&scan.dirty, scan.slot) == RowOwner::running ? Gap::running : Gap::committed_since;
		reader->running = scan.dirty.xmin;
	}
	index_scan_close(&scan);
	/* a dirty scan can miss both versions of a segment that queen.erase rewrites; the latest snapshot sees one */
	if (gap == Gap::permanent && reader->found)
	{
		index_scan_open(&scan, reader->segments->table, reader->segments->index);
		if (index_scan_first(&scan, {reader->partition_id, {key_from, reader->want}, {key_below, limit}}))
			gap = Gap::committed_since;
		index_scan_close(&scan);
	}
	return gap;
}

/* Find a segment that begins before want and contains it. */
bool
find_segment_around(LogReader *reader)
{
	/* the lower bound keeps the scan from passing all segments that retention has deleted */
	index_scan_start(
		&reader->scan,
		{reader->partition_id, {key_below, reader->want}, {key_above, reader->want - core::segment_max_frames}});
	return index_scan_next(&reader->scan, BackwardScanDirection) &&
		   slot_int8(reader->scan.slot, segment_col_end_offset) >= reader->want;
}

/* Find the segment that contains want, or the first one after it. Returns false if the snapshot sees none. */
bool
find_segment(LogReader *reader)
{
	if (!reader->scanning_forward)
	{
		/* usually a segment begins at want, and one index entry is enough */
		start_scan(reader, BTEqualStrategyNumber, reader->want);
		if (index_scan_next(&reader->scan))
			return true;
		if (!reader->after_segment && find_segment_around(reader))
			return true;
		start_scan(reader, key_above, reader->want);
		reader->scanning_forward = true;
	}
	return index_scan_next(&reader->scan);
}

} // namespace

void
log_reader_open(LogReader *reader, SegmentTable *segments, int64 partition_id, int64 from)
{
	*reader = {};
	reader->segments = segments;
	reader->partition_id = partition_id;
	reader->want = from;
	new_snapshot(reader);
}

void
log_reader_restart(LogReader *reader, int64 partition_id, int64 from, Snapshot snapshot)
{
	UnregisterSnapshot(reader->snapshot);
	reader->snapshot = RegisterSnapshot(snapshot);
	if (reader->scan_open)
		index_scan_set_snapshot(&reader->scan, reader->snapshot);
	reader->partition_id = partition_id;
	reader->want = from;
	reader->scanning_forward = reader->after_segment = reader->found = reader->ended = false;
}

void
log_reader_expect(LogReader *reader, int64 messages)
{
	/* a scan of a range collects all matches on a page of the index, which can cost as much as this many descents */
	constexpr int64 min_segments = 8;

	Assert(reader->after_segment);
	if (reader->scanning_forward || messages / min_segments <= reader->end - reader->base)
		return;
	start_scan(reader, key_from, reader->want);
	reader->scanning_forward = true;
}

ReadResult
log_reader_next(LogReader *reader)
{
	drop_kept_frames(reader);
	for (;;)
	{
		int64 limit;

		reader->found = find_segment(reader);
		reader->ended = !reader->found;
		limit = reader->found ? slot_int8(reader->scan.slot, segment_col_base_offset) : PG_INT64_MAX;

		if (limit > reader->want)
		{
			switch (look_into_gap(reader, limit))
			{
				case Gap::running:
					return ReadResult::behind_push;
				case Gap::committed_since:
					new_snapshot(reader);
					continue;
				case Gap::permanent:
					break;
			}
		}
		if (!reader->found)
			return ReadResult::end;
		/* our own row is visible to us and may still be rolled back, which a test expects */
		if (row_is_own(reader->scan.slot) && !test_mode.was_on)
			return ReadResult::behind_push;
		log_reader_take(reader, reader->scan.slot);
		reader->want = reader->end + 1;
		reader->after_segment = true;
		reader->found = false;
		return ReadResult::segment;
	}
}

void
log_reader_take(LogReader *reader, TupleTableSlot *slot)
{
	reader->kept = nullptr;
	reader->pushed_at = segment_time(slot);
	reader->base = slot_int8(slot, segment_col_base_offset);
	reader->end = slot_int8(slot, segment_col_end_offset);
	reader->created_at = slot_int8(slot, segment_col_created_at);
	reader->blob = slot_datum(slot, segment_col_blob);
}

bool
log_reader_has_more(LogReader *reader)
{
	/* a row that was found but not returned is blocked by a running push */
	return reader->found || (!reader->ended && find_segment(reader));
}

void
log_reader_close(LogReader *reader)
{
	drop_kept_frames(reader);
	close_scan(reader);
	UnregisterSnapshot(reader->snapshot);
}

bool
log_surely_empty_after(SegmentTable *segments, int64 partition_id, int64 offset)
{
	IndexScan scan;
	bool empty;

	index_scan_open_dirty(&scan, segments->table, segments->index);
	/* a segment that ends after offset begins after it, or less than a segment's length before it */
	empty = !index_scan_first(&scan, {partition_id, {key_above, offset}});
	if (empty)
	{
		index_scan_start(&scan, {partition_id, {key_up_to, offset}, {key_above, offset - core::segment_max_frames}});
		empty =
			!index_scan_next(&scan, BackwardScanDirection) || slot_int8(scan.slot, segment_col_end_offset) <= offset;
	}
	index_scan_close(&scan);
	return empty;
}

bool
log_newest(SegmentTable *segments, int64 partition_id, TimestampTz *created_at, int64 *end)
{
	const auto read = [&](TupleTableSlot *slot) {
		*created_at = slot_int8(slot, segment_col_created_at);
		*end = slot_int8(slot, segment_col_end_offset);
	};

	return find_row(segments->table, segments->index, {partition_id}, read, nullptr, BackwardScanDirection);
}

int64
log_count_messages(SegmentTable *segments, int64 partition_id, int64 from, int64 to)
{
	LogReader reader;
	int64 count = 0;

	log_reader_open(&reader, segments, partition_id, from);
	while (find_segment(&reader) && slot_int8(reader.scan.slot, segment_col_base_offset) <= to)
	{
		log_reader_take(&reader, reader.scan.slot);
		count += segment_count_messages(&reader, from, to);
		reader.want = reader.end + 1;
	}
	log_reader_close(&reader);
	return count;
}

} // namespace queen
