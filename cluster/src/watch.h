/*
 * watch.h: sleeping without polling the nodes. README.md has the design.
 *
 * A session watches one list of queues at a time, and keeps the watch for its next wait. All functions raise.
 */
#ifndef QUEEN_CLUSTER_WATCH_H
#define QUEEN_CLUSTER_WATCH_H

#include "invoke.h"

namespace queen::cluster
{

struct WatchList
{
	NullableDatum queues; /* an array, like the next */
	NullableDatum groups;
	NullableDatum partition;
	std::span<const int> channels;
};

/* Begin a wait. Forgets a watch of another list, tenant or role. */
void watch_select(const WatchList &list);

/* For how many milliseconds no node needs a look, unless news comes; 0 if one does. Reads only memory. */
long watch_time_left(const WatchList &list);

/* Ask the nodes that have news. Returns false if one may have work, or cannot be watched. */
bool watch_renew(const WatchList &list);

} // namespace queen::cluster

#endif
