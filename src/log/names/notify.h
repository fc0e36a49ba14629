/*
 * notify.h: the option notify: who LISTENs is told that a queue may have work, by the pulse and never by the push.
 */
#ifndef QUEEN_LOG_NAMES_NOTIFY_H
#define QUEEN_LOG_NAMES_NOTIFY_H

#include "hotlist/pool.h"
#include "server/pg.h"

namespace queen
{

/* What stands for a queue's channel, never 0. */
uint64 queue_channel(const pg_uuid_t *tenant, const char *queue, int size);

/*
 * A task of the pulse, called outside of a transaction whenever it was woken: one NOTIFY for each queue that has news, in a transaction of its own, no
 * more often than queen.wake_interval. Returns when to come again. Raises.
 */
core::hotlist::Micros notify_tick();

/* What notify_tick does inside its transaction. Raises. */
void notify_flagged();

} // namespace queen

#endif
