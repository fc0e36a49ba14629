/*
 * own_worker.h: telling queen's own background work from that of users. Never raises.
 */
#ifndef QUEEN_SERVER_OWN_WORKER_H
#define QUEEN_SERVER_OWN_WORKER_H

#include "server/pg.h"

namespace queen
{

/* A handler's process is none, since it runs a user's code. */
inline bool
is_own_background_worker()
{
	return MyBgworkerEntry != nullptr && strcmp(MyBgworkerEntry->bgw_library_name, "queen") == 0 &&
		   strcmp(MyBgworkerEntry->bgw_function_name, "queen_handler_main") != 0;
}

} // namespace queen

#endif
