/*
 * sampler.h: turning the event counts and the published collection into the samples of minutes.h. All of these raise.
 */
#ifndef QUEEN_MONITOR_SAMPLER_H
#define QUEEN_MONITOR_SAMPLER_H

#include "core/event_counts.h"
#include "monitor/minutes.h"
#include "server/calls/errors.h"
#include "server/memory/containers.h"

namespace queen
{

/* The keeper's call: take a sample if a minute has ended. Returns the microseconds until the next, or -1 for never. */
int64 sample_minute();

/* The keeper's call before its first collection: take a sample of the minutes in which the database has slept. */
void sample_quiet_minutes();

struct SeriesKey
{
	int64 queue_id;
	int64 group;
};

struct Series
{
	SeriesKey key;
	MinuteRecord record;
};

/* A full sample of the time since the last one. */
struct Sample
{
	MinuteMark mark;
	LocalHash<Series, SeriesKey> series;
	LocalArray<core::EventCounts> counted; /* the event counts that went into it */
};

/* The queue_id of the series that adds up a tenant's queues, or with null all queues. */
int64 sample_sum_id(const pg_uuid_t *tenant);

/* The series that a sample needs. */
struct SampleScope
{
	int64 queue_id; /* or that of a sum; 0: all series */
	int64 group_id; /* of that queue */
	bool with_groups;
	bool spans_gaps; /* it has the counts even if they are not those of a single minute */
};

/* What a sample would be now, given this database's last mark. If it is_quiet, another follows it. */
Sample sample_gather(const MinuteMark &last, const SampleScope &scope);

/* For MinuteRecord.group. */
uint32 sample_group_hash(Name name);

/* Rounds down, also before the epoch. */
inline int64
minute_of(TimestampTz at)
{
	return at / USECS_PER_MINUTE - (at % USECS_PER_MINUTE < 0);
}

} // namespace queen

#endif
