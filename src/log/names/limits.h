/*
 * limits.h: how many queues a tenant may have, and how many consumer groups a queue. What queues and groups take of memory that tenants share (statistics,
 * the hot-list) is limited by that.
 */
#ifndef QUEEN_LOG_NAMES_LIMITS_H
#define QUEEN_LOG_NAMES_LIMITS_H

#include "log/names/queues.h"

namespace queen
{

/* How many queues a tenant has. */
int64 count_queues(const pg_uuid_t *tenant);

/*
 * 53400 where the queue, or a group, does not exist and would be one too many. Transactions that run at the same time do not see each other's. Nothing
 * is checked in queen's own workers: they do not know the settings of roles.
 */
void check_queue_limit(const pg_uuid_t *tenant, Name queue);
void check_group_limit(int64 queue_id);

/* For a timer, whose queue a worker would create later: where there is a limit, it is created now. */
void reserve_queue(const pg_uuid_t *tenant, Name queue, QueueKind kind);

/* Count a partition id that is about to be drawn, or raise 53400. Ids are never reused, so a rollback counts, too. */
void check_partition_limit(const pg_uuid_t *tenant);

/* Called once by _PG_init. */
void limits_init();

} // namespace queen

#endif
