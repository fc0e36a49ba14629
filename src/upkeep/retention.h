/*
 * retention.h: deleting expired segments from the beginning of a partition.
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
	TimestampTz completed; /* older segments are deleted once every group has completed them */
	TimestampTz idle;	   /* groups that last popped before this do not count */
	TimestampTz unused;	   /* an empty partition that was last used before this is deleted */
	TimestampTz now;
};

RetentionRules retention_rules(const QueueOptions *options, TimestampTz now);

enum class RetentionStep
{
	nothing, /* nothing was written, and the partition is not locked */
	done,
	more, /* commit and call again */
};

/*
 * One bounded step in one partition. If it changes anything, it keeps the partition's locks, so commit at once. Warns
 * and does nothing if a lock is not granted within queen.flush_timeout.
 */
RetentionStep retention_step(const QueueRow *queue, const PartitionRow *partition, const RetentionRules *rules);

/* The age at which a queue's segments need checking; PG_INT64_MAX if they never do. */
int64 retention_age(const QueueOptions *options);

/*
 * When a step will next have something to check in the partition, or DT_NOEND. The time may be past although the step
 * can delete nothing, because a group has not completed the messages.
 */
TimestampTz retention_due(const PartitionRow *partition, int64 age);

/* The same, given the time of the first segment, or when an empty partition was last used. */
TimestampTz retention_due_since(bool empty, TimestampTz since, int64 age);

} // namespace queen

#endif
