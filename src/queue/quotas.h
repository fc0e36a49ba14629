/*
 * quotas.h: limits on queues, groups and new partitions. They bound a tenant's use of what all tenants share: memory
 * for statistics and the hot-list, and partition ids.
 */
#ifndef QUEEN_QUEUE_QUOTAS_H
#define QUEEN_QUEUE_QUOTAS_H

#include "queue/queues.h"

namespace queen
{

/* How many queues a tenant has. */
int64 count_queues(const pg_uuid_t *tenant);

/* queen's own workers check no quota, because they do not have the settings of roles. */
bool quota_exempt();

/* Raise 53400, with the message `reached`, if there is no room for one more than count. */
void quota_check(int64 count, int limit, const char *reached, const char *setting);

/* The same if this queue would be one too many. Concurrent transactions do not count each other's. */
void quota_check_queues(const pg_uuid_t *tenant, Name queue);

/* If there is a limit, create a timer's queue now, since the worker that fires the timer would not check it. */
void reserve_queue(const pg_uuid_t *tenant, Name queue, QueueKind kind, bool is_guess = false);

/* Count a partition id that is about to be drawn, or raise 54000. Ids are never reused, so a rollback counts, too. */
void quota_check_partitions(const pg_uuid_t *tenant);

/* Called once by _PG_init. */
void quotas_init();

} // namespace queen

#endif
