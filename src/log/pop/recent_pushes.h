/*
 * recent_pushes.h: a shortcut to the first messages of a wide queue after a restart, before its ring has been walked.
 */
#ifndef QUEEN_LOG_POP_RECENT_PUSHES_H
#define QUEEN_LOG_POP_RECENT_PUSHES_H

#include "hotlist/xact_notes.h"
#include "queue/queues.h"

namespace queen
{

/*
 * Mark the partitions whose segments are last in the table. That is only a guess at where messages wait, so the ring
 * still owes its walk. Returns whether it marked any. Does nothing if no walk is owed, if the walk is short, or if this
 * backend has just tried it for the ring.
 */
bool mark_recent_pushes(const QueueRow *queue, const ServedRing *served);

} // namespace queen

#endif
