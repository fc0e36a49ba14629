/*
 * queue_turns.h: when each work queue last had its turn in a dequeue_any of any session. Never raises.
 *
 * Shared, so that turns stay fair across pooled sessions. Without preloading, nothing is remembered.
 */
#ifndef QUEEN_WORKQUEUE_ROWS_QUEUE_TURNS_H
#define QUEEN_WORKQUEUE_ROWS_QUEUE_TURNS_H

#include "server/memory/shared_cache.h"

namespace queen
{

struct QueueTurn
{
	int64 at; /* a time of monotonic_now(); 0: as soon as possible */
};

/* 16,384 queues in some 550 kB */
using QueueTurns = SharedCache<QueueTurn, 2048, 8>;

/* Leaves *at alone if the queue's last turn is not remembered. */
inline void
queue_turn(Oid install_id, int64 queue_id, int64 *at)
{
	QueueTurns::find({install_id, queue_id, 0}, [&](const QueueTurns::Entry &entry) { *at = entry.value.at; });
}

inline void
queue_turn_note(Oid install_id, int64 queue_id, int64 at)
{
	(void) QueueTurns::insert(
		{install_id, queue_id, 0}, [](const QueueTurn &turn) { return turn.at; }, PG_INT64_MAX,
		[&](QueueTurns::Entry &entry, uint64) { entry.value.at = at; });
}

} // namespace queen

#endif
