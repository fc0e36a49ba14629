/*
 * ring_walk.h: a walk over a queue's partitions that tells its rings which ones are pending.
 */
#ifndef QUEEN_LOG_POP_RING_WALK_H
#define QUEEN_LOG_POP_RING_WALK_H

#include "hotlist/xact_notes.h"
#include "log/catalog/groups.h"
#include "queue/queues.h"
#include "server/pg.h"

namespace queen
{

/*
 * Walk the queue for a ring, and for its other rings that owe a walk. If candidates do not fit, the next walk resumes
 * there. Returns false at once if another session is walking for the ring.
 */
bool ring_walk(const QueueRow *queue, const GroupRow *group, const ServedRing *served);

/*
 * recent_pushes.cpp: a shortcut to the first messages of a wide queue after a restart, before its ring has been walked.
 */

/*
 * Mark the partitions whose segments are last in the table. That is only a guess at where messages wait, so the ring
 * still owes its walk. Returns whether it marked any. Does nothing if no walk is owed, if the walk is short, or if this
 * backend has just tried it for the ring.
 */
bool mark_recent_pushes(const QueueRow *queue, const ServedRing *served);

} // namespace queen

#endif
