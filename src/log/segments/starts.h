/*
 * starts.h: rows of queen.log_starts: where a partition's log begins.
 */
#ifndef QUEEN_LOG_SEGMENTS_STARTS_H
#define QUEEN_LOG_SEGMENTS_STARTS_H

#include "server/pg.h"
#include "server/tables/table_access.h"

namespace queen
{

/* The log_start of a deleted partition. It stops pushes by backends that have cached the id. */
inline constexpr int64 log_start_deleted = PG_INT64_MAX;

/* Columns of queen.log_starts, from 0. */
enum StartColumn : int
{
	start_col_partition_id,
	start_col_log_start,
	start_col_last_created_at,
	start_cols,
};

struct LogStart
{
	int64 offset = 0;						  /* the first that is retained */
	TimestampTz last_created_at = DT_NOBEGIN; /* of the newest deleted segment */
	bool stored = false;
	ItemPointerData tid = {};
};

LogStart log_start_of_slot(TupleTableSlot *slot);

/* Find a partition's row with a scan on the table's key, whatever its snapshot; the default when there is none. */
void log_start_find(IndexScan *scan, int64 partition_id, LogStart *start);

/* The same with the latest snapshot. The result stays true only while the partition's lock is held. */
void log_start_read(int64 partition_id, LogStart *start);

/* Write over what was read under the partition's lock, which must then be held to the transaction's end. */
void log_start_write(int64 partition_id, const LogStart *start);
void log_start_write(TableWriter *writer, int64 partition_id, const LogStart *start);

/*
 * A log has a row as well, under its negated id, with the first offset of new partitions. That is above all offsets of
 * deleted partitions, so that no offset is used twice under one name.
 */
inline int64
log_start_of_new(int64 log_id)
{
	return -log_id;
}

} // namespace queen

#endif
