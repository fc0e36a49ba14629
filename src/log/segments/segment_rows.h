/*
 * segment_rows.h: the columns of queen.log_segments.
 */
#ifndef QUEEN_LOG_SEGMENTS_SEGMENT_ROWS_H
#define QUEEN_LOG_SEGMENTS_SEGMENT_ROWS_H

#include "server/pg.h"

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
	segment_cols,
};

} // namespace queen

#endif
