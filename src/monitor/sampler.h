/*
 * sampler.h: turning the event counts and the published collection into rows of the history. All of these raise.
 */
#ifndef QUEEN_MONITOR_SAMPLER_H
#define QUEEN_MONITOR_SAMPLER_H

#include "core/event_counts.h"
#include "monitor/history_rows.h"
#include "server/memory/containers.h"

namespace queen
{

/*
 * The keeper's call: record a sample if a minute has ended, or if this is its last call. Returns the microseconds until
 * the next, or -1 for never.
 */
int64 sample_minute(bool is_last);

/* The keeper's call before its first collection: close the minutes in which the database has slept. */
void sample_quiet_minutes();

/* How far the keeper has got. Minutes are given by their start. */
struct Watch
{
	TimestampTz since;	/* no minute has been lost from then on; 0: the history is not being recorded */
	TimestampTz minute; /* the open one, which gets the events that no sample has yet */
	int64 sampled;		/* when that was opened, by monotonic_now(); 0: never */

	/* Has the keeper missed the end of a later minute too? Then nobody knows when the events were. */
	bool is_late(TimestampTz now) const;
};

/* For readers: a sleeping database has had no events, so its open minute moves on. */
Watch sample_watch();

/* The rows of a minute, with its events so far and the present backlogs. */
struct Sample
{
	TimestampTz minute;
	bool has_counts;
	bool has_gauges;
	bool has_groups;  /* the collection left none out */
	int64 last_queue; /* it left out those with a greater id */
	LocalHash<HistoryRow, HistoryKey> rows;
	LocalArray<core::EventCounts> counted; /* the event counts that went into it */

	HistoryRow *
	row_of(int64 queue_id, int64 series)
	{
		return rows.enter({queue_id, series, minute});
	}

	bool
	knows_backlog(int64 queue_id, int64 series) const
	{
		return has_gauges && queue_id <= last_queue && (series <= 0 || has_groups);
	}
};

/* The series that a sample needs. */
struct SampleScope
{
	int64 queue_id; /* or that of a sum; 0: all series */
	int64 group_id; /* of that queue */
	bool with_groups;
};

Sample sample_gather(TimestampTz minute, const SampleScope &scope);

} // namespace queen

#endif
