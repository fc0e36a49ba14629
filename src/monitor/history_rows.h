/*
 * history_rows.h: rows of queen.history. README.md has the design. All functions raise.
 */
#ifndef QUEEN_MONITOR_HISTORY_ROWS_H
#define QUEEN_MONITOR_HISTORY_ROWS_H

#include "core/job_figures.h"
#include "server/tables/table_access.h"

namespace queen
{

struct TypeKey;

/* In the order of their columns. Times are microseconds. */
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
	int64 queue_id; /* negative: a sum of queues; 0: a gap */
	int64 series;	/* 0: the queue; positive: a group; negative: a type */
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

	/* A type takes all of them, and a queue only the times. */
	void add(const core::JobTotals &totals);

	TimestampTz
	end_at() const
	{
		return key.start_at + minutes * USECS_PER_MINUTE;
	}
};

/* The queue_id of the series that adds up a tenant's queues, or with null all queues. */
int64 history_sum_id(const pg_uuid_t *tenant);
inline constexpr int64 history_sum_of_all = PG_INT64_MIN;

/* Hashes of names. A group's name outlives a purge, unlike its id. */
int64 history_series_of_group(Name name);
int64 history_series_of_type(const TypeKey &key);

/* Rounds down to a multiple of so many minutes, also before the epoch. */
TimestampTz start_of_step(TimestampTz at, int64 minutes);

/* Rows before this time are deleted. */
TimestampTz history_kept_from(TimestampTz now);

/* By queue_id, series and start_at. */
void history_open(IndexScan *scan, LOCKMODE mode);
HistoryRow history_read(TupleTableSlot *slot);

/* Insert the row, or add it to the one that has its key and length. Only the keeper writes. */
void history_write(IndexScan *scan, TableWriter *writer, const HistoryRow &row);
void history_writer_open(TableWriter *writer, const IndexScan *scan);

/* The end of the last row or gap; 0 if there is none. */
TimestampTz history_recorded_until(IndexScan *scan);

/* Note that nothing is known from there up to this time. A gap's row has its end as start_at, and its length as age. */
void history_write_gap(IndexScan *scan, TableWriter *writer, TimestampTz until);

/* Move about so many rows that are too old for their tier, and delete those beyond queen.history_days. */
void history_coarsen(int64 rows, TimestampTz now);

} // namespace queen

#endif
