/*
 * notify.h: the queue option notify. The pulse, never the push itself, tells listeners that a queue may have work.
 */
#ifndef QUEEN_QUEUE_NOTIFY_H
#define QUEEN_QUEUE_NOTIFY_H

#include "hotlist/pool.h"
#include "server/pg.h"

namespace queen
{

/* The number in the name of a queue's channel; never 0. */
uint64 queue_channel(const pg_uuid_t *tenant, const char *queue, int size);

/*
 * Called by the pulse, outside a transaction, whenever it wakes. Commits one NOTIFY for each flagged queue, at most
 * once per queen.wake_interval. Returns when to call it again. Raises.
 */
core::hotlist::Micros notify_tick();

/* What notify_tick does inside its transaction. Raises. */
void notify_flagged();

} // namespace queen

#endif
