/*
 * notify_queue.h: a fixed-size set in shared memory of the channels that pulses are to notify.
 *
 * Never raises, allocates, or waits for more than a briefly held LWLock, so notify_flag is safe at the end of a
 * transaction.
 */
#ifndef QUEEN_HOTLIST_NOTIFY_QUEUE_H
#define QUEEN_HOTLIST_NOTIFY_QUEUE_H

#include "server/pg.h"

namespace queen
{

/* Have this database's pulse notify a channel at its next tick. Does nothing without a pulse. */
void notify_flag(uint64 channel);

/* Set the channel to notify when candidates of a ring become ready; 0 for none. */
void notify_ring(uint32 ring_index, uint64 channel);

/* Is any channel of this database flagged? */
bool notify_pending();

inline constexpr uint32 notify_room = 1024;

/* Take this database's channels, notify_room at most. *overrun: others did not fit and were lost. */
uint32 notify_take(uint64 *channels, bool *overrun);

} // namespace queen

#endif
