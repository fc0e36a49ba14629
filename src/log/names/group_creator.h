/*
 * group_creator.h: the group that a first pop creates is committed apart from it. Other consumers of the group need not wait for the end of that
 * pop's transaction, and if it rolls back its deliveries are counted for a group that is still there.
 */
#ifndef QUEEN_LOG_NAMES_GROUP_CREATOR_H
#define QUEEN_LOG_NAMES_GROUP_CREATOR_H

#include "log/names/queues.h"
#include "server/errors.h"

namespace queen
{

/*
 * Let a background worker subscribe a group of a queue at the earliest message, and wait until it has ended, which takes some milliseconds. Whoever
 * finds no group then creates it in his own transaction: there was no free worker slot, what that transaction has written or locked is in the way, or the
 * name has more than 115 bytes.
 */
void group_create_in_worker(const QueueRow *queue, Name name);

/* If a background worker is creating the group, wait until it has ended. */
void group_await_creation(const QueueRow *queue, Name name);

} // namespace queen

#endif
