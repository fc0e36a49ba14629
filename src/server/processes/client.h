/*
 * client.h: is this session's client still connected? Check during long sleeps, and before taking messages after one.
 *
 * A process without a client, or on a platform that cannot tell, counts as connected. Detecting a vanished host depends
 * on the server's tcp_keepalives settings.
 */
#ifndef QUEEN_SERVER_PROCESSES_CLIENT_H
#define QUEEN_SERVER_PROCESSES_CLIENT_H

#include "server/pg.h"

namespace queen
{

/* End the session (FATAL, 08006) if the client has disconnected. May reset the latch. */
void client_check();

/* Wait for the latch or the timeout, and reset the latch. Ends the session if the client disconnects. Raises. */
void client_sleep(long timeout_ms, uint32 wait_event);

/* ---- slow_log.cpp: a statement is not logged as slow for the time in which it has waited for messages ---- */

/* The current statement has slept for so many microseconds. Raises for memory only. */
void slow_log_excuse(int64 slept);

} // namespace queen

#endif
