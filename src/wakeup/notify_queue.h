/*
 * notify_queue.h: a fixed-size set in shared memory of the channels that pulses are to notify.
 *
 * Never raises, allocates, or waits for more than a briefly held LWLock, so notify_flag is safe at the end of a
 * transaction.
 */
#ifndef QUEEN_WAKEUP_NOTIFY_QUEUE_H
#define QUEEN_WAKEUP_NOTIFY_QUEUE_H

#include "server/pg.h"

namespace queen
{

/* Have this database's pulse notify a channel at its next tick. Does nothing if the database is not served. */
void notify_flag(uint64 channel);

/* notify_flag for a node's channel of hints, unless no proxy has asked for one since the last. */
void notify_hint(int channel);

/* What has become of this database's calls of notify_hint since the server started. */
struct HintCounts
{
	uint64 sent;
	uint64 coalesced;
	uint64 dropped; /* for want of a pulse, or of room */
};
HintCounts notify_hint_counts();

/* Has a proxy asked for the next hint? With asks, it does so now, and must look for work afterwards. */
bool notify_hint_is_wanted(int channel, bool asks);

/* Set the channel to notify when candidates of a ring become ready; 0 for none. */
void notify_ring(uint32 ring_index, uint64 channel);

/* Is any channel of this database flagged? */
bool notify_pending();

inline constexpr uint32 notify_room = 1024;

/* Take this database's channels, notify_room at most. *overrun: others did not fit and were lost. */
uint32 notify_take(uint64 *channels, bool *overrun);

} // namespace queen

#endif
