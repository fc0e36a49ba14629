/*
 * wal_point.h: a place in the history of a cluster. Transaction ids from beyond a fork mean something else on each branch.
 *
 * All functions raise. They work on a standby.
 */
#ifndef QUEEN_LOG_BROWSE_WAL_POINT_H
#define QUEEN_LOG_BROWSE_WAL_POINT_H

#include "server/pg.h"

namespace queen
{

struct WalPoint
{
	int64 timeline; /* 0: unknown */
	int64 lsn;
};

/* The end of what is on disk, or has been replayed. Only asynchronous commits can be visible beyond it. */
WalPoint wal_point_take();

enum class WalOrder
{
	past,	   /* or unknown */
	ahead,	   /* this standby may still get there */
	abandoned, /* by a failover or a restore */
};

WalOrder wal_point_order(WalPoint point, WalPoint now);

} // namespace queen

#endif
