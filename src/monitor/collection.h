/*
 * collection.h: the state of all queues and groups of a database.
 *
 * The collector's parts fill these rows in place, published.cpp stores them as they are, and the views read them.
 */
#ifndef QUEEN_MONITOR_COLLECTION_H
#define QUEEN_MONITOR_COLLECTION_H

#include "core/event_counts.h"
#include "core/ledger/ledger.h"
#include "core/types.h"
#include "queue/priorities.h"
#include "queue/queues.h"
#include "server/memory/containers.h"
#include "workqueue/stats/cause_set.h"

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
	TimestampTz oldest_blocked = DT_NOEND;

	/* The age that users see. Rules keep the two apart, since a blocked partition is no lack of workers. */
	TimestampTz
	oldest_waiting() const
	{
		return Min(oldest_ready, oldest_blocked);
	}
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

	int64
	running() const
	{
		return in_flight - postponed - retrying;
	}
};

inline constexpr int64 consumers_unknown = -1;

/* For so long, a dead letter or an expiry is news. */
inline constexpr int64 news_period = 15 * USECS_PER_MINUTE;

/* A message or timer that has waited this long is late. */
inline constexpr int64 late_after = USECS_PER_MINUTE;

/* The events that a Trend follows. */
inline constexpr core::Event trend_events[] = {core::Event::added,	   core::Event::completed, core::Event::failed,
											   core::Event::delivered, core::Event::dead,	   core::Event::expired,
											   core::Event::given_up};

/* Indexes of trend_events. The first ones have rates. */
enum TrendEvent : int
{
	trend_added,
	trend_completed,
	trend_failed,
	trend_delivered,
	trend_dead,
	trend_expired,
	trend_given_up,
	trend_count,
	trend_rates = trend_delivered,
};

/* What successive collections have seen of a queue or group: see collector_parts.h. */
struct Trend
{
	float rates[trend_rates];		/* per second */
	core::ledger::Refusal at_limit; /* looked for only once messages are late */
	TimestampTz waiting_since;		/* messages have been ready since then, as far as is certain */
	TimestampTz holding_since;		/* the same message has been the oldest in flight since then */
	TimestampTz watched_since;		/* 0: events are not counted */
	TimestampTz last[trend_count];	/* the last collection that found new events; 0: none */
	int64 lapsed;					/* the lesser number of this collection and the previous one */
	uint64 counts[trend_count];
	/* the older and the newer half of the time that the rates cover */
	TimestampTz began[2];
	float amounts[2][trend_rates];
};

/* Some of a queue's jobs, dead letters or timers, and the first and the last of their times. */
struct Tally
{
	int64 count = 0;
	TimestampTz first = DT_NOEND;
	TimestampTz last = DT_NOBEGIN;

	void
	add(const Tally &more)
	{
		*this = {count + more.count, Min(first, more.first), Max(last, more.last)};
	}
};

/* So many failed attempts of one message are no accident. */
inline constexpr int32 many_failures = 5;

/* A job that so many stops have interrupted in a row probably takes longer than the time between deployments. */
inline constexpr int32 many_interruptions = 3;

/* Jobs may well postpone themselves for a while, to wait for something. */
inline constexpr int64 long_postponed = 10 * USECS_PER_MINUTE;

struct JobTrouble
{
	Tally jobs;
	int64 worst; /* the failures, the interruptions or the running time of the example */
	core::Uuid example;
	CauseSet causes;
};

struct JobTroubles
{
	JobTrouble failing;	  /* by the time of their enqueue */
	JobTrouble overdue;	  /* by that of their start */
	JobTrouble put_off;	  /* by that of their enqueue */
	JobTrouble restarted; /* the same */
	bool holds_up_flow;	  /* an overdue one is needed by others */
};

/* A partition that waits for a retry. */
struct BlockedPartition
{
	int64 partition_id; /* 0: none */
	int64 lag;
};

struct Blocks
{
	Tally stuck;	/* partitions that will not go on by themselves soon, by the time of their failing message */
	int64 worst_id; /* the one of those with the most failures */
	int32 worst_failures;
	CauseSet causes;				   /* their failing messages, and the errors */
	BlockedPartition largest[10] = {}; /* of all blocked partitions, by falling lag */
};

/* In deliveries that one handler works on: the jobs of a work queue, or the partitions of a group. Pauses are ignored. */
struct Demand
{
	int64 running = 0;
	int64 startable = 0;
};

struct QueueState
{
	int64 queue_id;
	int64 log_id;
	pg_uuid_t tenant;
	QueueKind kind;
	int16 max_attempts;
	bool paused;
	bool limited : 1;
	bool has_handler : 1; /* or one of its groups has */
	int32 first_group;	  /* its index in Collection.groups */
	int32 group_count;
	int64 partitions;
	int64 delay;	   /* for which its options hold back each message */
	QueueGauges total; /* of all priorities */
	Tally new_dead;
	Tally all_dead;
	JobTroubles troubles;
	Tally late_timers;
	Tally failing_timers;
	Trend trend;
	char name[max_name_bytes + 1];
	QueueGauges gauges[priority_count]; /* lowest priority first; a log queue uses only the first */
	double bytes;						/* of a log queue */
	Demand demand;						/* of a work queue */
	int64 min_age;						/* the part of `delay` that a full window does not end */
	CauseSet timer_errors;
	int64 consumers; /* not collected: see attendance.h */
};

/* The bytes of a QueueState that a pass over all queues reads: those before Trend.counts, roughly. */
inline constexpr Size queue_state_head = 512;

struct GroupState
{
	int64 group_id;
	int32 queue; /* its index in Collection.queues */
	bool paused; /* the group itself; its queue may be paused, too */
	bool unused; /* it has completed nothing in any existing partition */
	bool has_handler;
	Gauges gauges;
	Trend trend;
	Blocks blocks;
	Demand demand;
	char name[max_name_bytes + 1];
	int64 consumers;
};

struct Collection
{
	TimestampTz now;			   /* the time that it describes */
	TimestampTz dead_counted_at;   /* later dead letters may be missing; not published */
	LocalArray<QueueState> queues; /* by queue_id */
	LocalArray<GroupState> groups; /* by queue_id and group_id */
};

} // namespace queen

#endif
