/*
 * node_watch.h: the board of a node as its proxies see it. The size is part of the protocol between servers.
 */
#ifndef QUEEN_CONSUMER_NODE_WATCH_H
#define QUEEN_CONSUMER_NODE_WATCH_H

#include "server/pg.h"

namespace queen
{

inline constexpr int board_slots = 1024;

/* Each slot is the sum of the counters whose number has that remainder. */
struct BoardDigest
{
	uint32 counts[board_slots];
};

} // namespace queen

#endif
