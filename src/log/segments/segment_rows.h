/*
 * segment_rows.h: the columns of queen.log_segments.
 */
#ifndef QUEEN_LOG_SEGMENTS_SEGMENT_ROWS_H
#define QUEEN_LOG_SEGMENTS_SEGMENT_ROWS_H

#include "server/pg.h"
#include "server/tables/table_access.h"

namespace queen
{

/* Columns of queen.log_segments, from 0. */
enum SegmentColumn : int
{
	segment_col_partition_id,
	segment_col_base_offset,
	segment_col_end_offset,
	segment_col_created_at,
	segment_col_blob,
	segment_col_pushed_at, /* see segment_times.h */
	segment_cols,
};

struct SegmentRow
{
	Datum values[segment_cols] = {};
	bool nulls[segment_cols] = {};

	SegmentRow()
	{
		nulls[segment_col_pushed_at] = true;
	}

	/* The blob points into the slot. */
	explicit SegmentRow(TupleTableSlot *slot)
	{
		read_columns(slot, segment_cols, values, nulls);
	}

	void
	set_pushed_at(TimestampTz at)
	{
		values[segment_col_pushed_at] = TimestampTzGetDatum(at);
		nulls[segment_col_pushed_at] = false;
	}
};

} // namespace queen

#endif
