/*
 * history_rows.h: rows of queen.history. README.md has the design. All functions raise.
 */
#ifndef QUEEN_MONITOR_HISTORY_ROWS_H
#define QUEEN_MONITOR_HISTORY_ROWS_H

#include "core/job_figures.h"
#include "server/tables/table_access.h"

namespace queen
{

/* In the order of their columns. Times are microseconds. The first five are those of a MinuteRecord. */
enum HistoryAmount : int
{
	history_added,
	history_delivered,
	history_completed,
	history_failed,
	history_dead,
	history_waits,
	history_wait_time,
	history_runs,
	history_run_time,
	history_run_steps,
	history_longest_run, /* this and the next two are peaks, not sums */
	history_backlog,
	history_age,
	history_last_backlog, /* these two hold from the row's end until the next row */
	history_last_oldest,
	history_amounts,
};

struct HistoryKey
{
	int64 queue_id; /* negative: a sum of queues, as in MinuteRecord */
	int64 series;	/* 0: the queue; a group's hash, as in MinuteRecord; negative: a type */
	TimestampTz start_at;
};

struct HistoryRow
{
	HistoryKey key;
	int64 minutes;
	int64 amounts[history_amounts];
	const char *type; /* the name of a type; null for other series, and for jobs without one */

	/* Add a row that does not begin before any that was added so far. */
	void add(const HistoryRow &later);
	void add(const core::JobTotals &totals);
};

/* A row has one of these lengths, and moves into the next when it is older than kept. */
struct HistoryTier
{
	int64 minutes;
	int64 kept;
};

inline constexpr HistoryTier history_tiers[] = {
	{1, USECS_PER_HOUR}, {15, USECS_PER_DAY}, {60, 7 * USECS_PER_DAY}, {24 * 60, 0}};

/* The series of a type, which may be null. */
int64 history_series_of_type(Name type);

/* By queue_id, series and start_at. */
void history_open(IndexScan *scan, LOCKMODE mode, Snapshot snapshot = nullptr);
HistoryRow history_read(TupleTableSlot *slot);

/* Insert the row, or add it to the one that has its key and length. Only the keeper writes. */
void history_write(IndexScan *scan, TableWriter *writer, const HistoryRow &row);
void history_writer_open(TableWriter *writer, const IndexScan *scan);

/* Move about so many rows that are too old for their tier, and delete those beyond queen.history_days. */
void history_coarsen(int64 rows, TimestampTz now);

} // namespace queen

#endif
