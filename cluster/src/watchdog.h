/*
 * watchdog.h: ends a wait for a node, which PL/Proxy would not do by itself.
 *
 * PL/Proxy checks its timeouts only when something arrives. It does notice a cancel, but then waits for the node to
 * confirm it. So a timer cancels the statement, and PL/Proxy sees every cancel under another SQLSTATE.
 */
#ifndef QUEEN_CLUSTER_WATCHDOG_H
#define QUEEN_CLUSTER_WATCHDOG_H

#include "server/transactions/subtransaction.h"

namespace queen::cluster
{

struct Watched
{
	ErrorData *error; /* null after a success */
	bool is_expired;  /* the watchdog has caused the error */
};

void watchdog_start(int node, int64 limit_ms);
Watched watchdog_stop(ErrorData *error);
extern "C" void queen_cluster_disguise_cancel(void *arg);

/* Run fn in a subtransaction, until the node is silent or limit_ms (0: never) are over. The caller raises a cancel again. */
template <typename Fn>
Watched
try_watched(int node, int64 limit_ms, Fn fn)
{
	return watchdog_stop(try_in_subtransaction([&] {
		ErrorContextCallback disguise = {error_context_stack, queen_cluster_disguise_cancel, nullptr};

		error_context_stack = &disguise;
		watchdog_start(node, limit_ms);
		fn();
		(void) watchdog_stop(nullptr);
		error_context_stack = disguise.previous;
	}));
}

} // namespace queen::cluster

#endif
