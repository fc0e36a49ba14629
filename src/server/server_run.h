/*
 * server_run.h: tells one run of a server from the next, and from that of a promoted standby. Never raises.
 */
#ifndef QUEEN_SERVER_SERVER_RUN_H
#define QUEEN_SERVER_SERVER_RUN_H

#include "server/pg.h"

namespace queen
{

/* The postmaster outlives a crash, but each recovery ends at another place. */
inline int64
server_run()
{
	return PgStartTime + (RecoveryInProgress() ? 0 : (int64) GetXLogReplayRecPtr(nullptr));
}

} // namespace queen

#endif
