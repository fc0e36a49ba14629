/*
 * hints.h: the shared memory through which a proxy's listener wakes its waiting consumers.
 *
 * A hint increments the counter of its channel, so hints coalesce and take no memory. Without preloading there are no
 * counters, and sleepers wake at intervals only.
 */
#ifndef QUEEN_CLUSTER_HINTS_H
#define QUEEN_CLUSTER_HINTS_H

#include "core/bucket.h"
#include "server/pg.h"

namespace queen::cluster
{

/* One more channel than the nodes have: the outbox's worker sleeps on it. */
inline constexpr int outbox_channel = core::hint_channels;

/* And one that every hint of a node increments, for those who wait for several queues. */
inline constexpr int any_channel = outbox_channel + 1;

/* For the hooks of shared memory. */
Size hints_size();
void hints_attach();

/* A node may have work for those who sleep on a channel; -1 only makes them look. Never raises. */
void hints_send(int channel, int node);

/* Wake all consumers without a hint, so that they check their watches. Never raises. */
void hints_wake_all();

/* Read this before looking for work, and pass it to hints_sleep. Never raises. */
uint32 hints_count(int channel);

/* The node of a channel's last hint. Never raises. */
int hints_sender(int channel);

/* Sleep until the count changes or the time is over, or less. Returns whether it has changed. */
bool hints_sleep(int channel, uint32 count, long timeout_ms);

} // namespace queen::cluster

#endif
