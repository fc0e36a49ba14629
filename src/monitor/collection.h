/*
 * collection.h: the state of all queues and groups of a database.
 *
 * The collector's parts fill these rows in place, published.cpp stores them as they are, and the views read them.
 */
#ifndef QUEEN_MONITOR_COLLECTION_H
#define QUEEN_MONITOR_COLLECTION_H

#include "queue/priorities.h"
#include "queue/queues.h"
#include "server/containers.h"

namespace queen
{

/* Of a log queue, a consumer group, or one priority of a work queue. README.md says how each is found. */
struct Gauges
{
	int64 ready = 0;
	int64 in_flight = 0;
	int64 blocked = 0;
	int64 exhausted = 0;
	int64 expired = 0;
	int64 lapsed = 0; /* ready messages that were delivered before */
	/* when the oldest such message was added; DT_NOEND if there is none */
	TimestampTz oldest_ready = DT_NOEND;
	TimestampTz oldest_in_flight = DT_NOEND;
};

/* Those that groups do not have. */
struct QueueGauges : Gauges
{
	int64 messages = 0; /* that are stored */
	int64 dead = 0;
	int64 timers = 0;
	/* those in flight that no consumer has */
	int64 postponed = 0;
	int64 retrying = 0;
};

inline constexpr int64 consumers_unknown = -1;

struct QueueState
{
	int64 queue_id;
	int64 log_id;
	pg_uuid_t tenant;
	QueueKind kind;
	int16 max_attempts;
	bool paused;
	char name[max_name_bytes + 1];
	QueueGauges gauges[priority_count]; /* lowest priority first; a log queue uses only the first */
	double bytes;						/* of a log queue */
	int64 consumers;					/* not collected: see attendance.h */
};

struct GroupState
{
	int64 group_id;
	int32 queue; /* its index in Collection.queues */
	bool paused; /* the group itself; its queue may be paused, too */
	bool unused; /* it has completed nothing in any existing partition */
	char name[max_name_bytes + 1];
	Gauges gauges;
	int64 consumers;
};

struct Collection
{
	TimestampTz now;			   /* the time that it describes */
	LocalArray<QueueState> queues; /* by queue_id */
	LocalArray<GroupState> groups; /* by queue_id and group_id */
};

} // namespace queen

#endif
