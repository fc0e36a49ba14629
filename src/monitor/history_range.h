/*
 * history_range.h: reading some steps of the history, with the minute under way.
 */
#ifndef QUEEN_MONITOR_HISTORY_RANGE_H
#define QUEEN_MONITOR_HISTORY_RANGE_H

#include "monitor/sampler.h"

namespace queen
{

struct HistoryQueue
{
	int64 queue_id; /* or that of a sum */
};

/* One series of these queues is added up. */
struct HistoryRange
{
	LocalHash<HistoryQueue> queues;
	int64 series;
	SampleScope scope; /* includes them */
	bool with_types;   /* the minute under way gets the figures of job types too */
	bool has_backlog;  /* a result: false if the statistics have no room for the queue or group */
};

struct HistoryStep
{
	HistoryRow sum;
	bool is_known; /* at least in part */
};

/* So many steps, of which the last includes that moment. Raises. */
std::span<HistoryStep> history_steps_until(HistoryRange *range, TimestampTz last, int64 minutes, int64 count);

} // namespace queen

#endif
