/*
 * retention.h: deleting expired segments from the beginnings of partitions.
 */
#ifndef QUEEN_UPKEEP_RETENTION_H
#define QUEEN_UPKEEP_RETENTION_H

#include "log/catalog/partitions.h"
#include "queue/queues.h"
#include "server/pg.h"

namespace queen
{

/* A queue's options as cutoff times. DT_NOBEGIN disables a rule. */
struct RetentionRules
{
	TimestampTz old;	   /* older segments are deleted, consumed or not */
	TimestampTz completed; /* segments that every group had completed by then are deleted */
	TimestampTz idle;	   /* groups that last popped before this do not count */
	TimestampTz unused;	   /* an empty partition that was last used before this is deleted */
	TimestampTz now;
};

RetentionRules retention_rules(const QueueOptions *options, TimestampTz now);

/* A transaction holds two locks for each of so many partitions. */
inline constexpr int retention_batch_size = 48;

/* Steps are short, because seeks, some pushes and a keeper's timers wait for them. In microseconds. */
inline constexpr int64 retention_step_time = 4 * 1000;

enum class RetentionOutcome
{
	not_reached, /* the step was full */
	locked,
	nothing, /* was due */
	done,
	more, /* commit and call again */
	gone, /* the partition has been deleted */
};

struct RetentionVisit
{
	int64 partition_id;
	bool may_be_undated; /* its newest segment */
	RetentionOutcome outcome;

	/* after nothing and done: */
	TimestampTz due; /* when time alone will bring more work, or DT_NOEND */
	bool is_held;	 /* by a group, a running push or dedup keys, which may let go at any time */
};

/* A step that waits has a single partition, and its transaction holds no other. So it is part of no deadlock. */
enum class RetentionWait
{
	never,
	briefly,
	flush_timeout,
};

/*
 * One bounded step in up to retention_batch_size partitions of a queue, in the order of their ids. Returns whether it has
 * changed any. It keeps their locks, so commit at once.
 */
bool retention_step(const QueueRow *queue, const RetentionRules *rules, std::span<RetentionVisit> visits,
					RetentionWait wait);

void retention_warn_locked(const QueueRow *queue, int64 partition_id, const char *detail);

/* The age at which a queue's segments need checking; PG_INT64_MAX if they never do. */
int64 retention_age(const QueueOptions *options);

/* When to check a partition, given the time of its first segment, or when an empty one was last used; or DT_NOEND. */
TimestampTz retention_due_since(bool empty, TimestampTz since, int64 age);

} // namespace queen

#endif
