/*
 * losses.h: how many messages the option retention has deleted before a consumer group had completed them.
 *
 * A group's count is a row of queen.dismissals, beside those that say how much of it somebody has seen. The group's own
 * row would not do: a consumer may hold its lock, and every pop would step over its dead versions. All functions raise.
 */
#ifndef QUEEN_UPKEEP_LOSSES_H
#define QUEEN_UPKEEP_LOSSES_H

#include "log/catalog/groups.h"
#include "queue/queues.h"
#include "server/memory/containers.h"

namespace queen
{

struct Loss
{
	int64 messages;		 /* since the group was created */
	TimestampTz last_at; /* 0 without any */
};

/* Is a deletion by age a loss? Not in a transport's own logs, where retention is what clears away abandoned replies. */
bool log_counts_losses(const QueueRow *queue);

/* Add to the count. Locks the log's counts to the end of the transaction, so take no further lock after it. */
void loss_add(const QueueRow *queue, const GroupRow *group, int64 messages);

/* These work on a standby. */
Loss loss_of(const GroupRow *group);
LocalArray<int64> queues_with_losses();

} // namespace queen

#endif
