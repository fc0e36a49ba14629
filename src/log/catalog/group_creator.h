/*
 * group_creator.h: the group of a first pop is committed separately. Its other consumers then need not wait for that
 * pop's transaction, and if it rolls back, the group still exists and the failed deliveries are counted.
 */
#ifndef QUEEN_LOG_CATALOG_GROUP_CREATOR_H
#define QUEEN_LOG_CATALOG_GROUP_CREATOR_H

#include "queue/queues.h"
#include "server/calls/errors.h"

namespace queen
{

/*
 * Have a background worker subscribe a group at the earliest message, and wait some milliseconds for it. If the group
 * is still missing, the caller must create it: no worker slot was free, the caller's own changes or locks were in the
 * way, or the name exceeds 119 bytes.
 */
void group_create_in_worker(const QueueRow *queue, Name name);

/* If a background worker is creating the group, wait until it has ended. */
void group_await_creation(const QueueRow *queue, Name name);

} // namespace queen

#endif
