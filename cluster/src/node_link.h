/*
 * node_link.h: whether a node can be reached, for how long a call waits for it, and what its failures are called.
 */
#ifndef QUEEN_CLUSTER_NODE_LINK_H
#define QUEEN_CLUSTER_NODE_LINK_H

#include "session_memory.h"
#include "watchdog.h"

namespace queen::cluster
{

/* Should calls avoid the node if another one will do? Raises. */
bool node_is_away(int node);

/* 08001 if it is known to be silent, or else null; and the error for a wait that has expired. */
ErrorData *node_refusal(int node);
ErrorData *node_expiry(int node);

/* The argument epoch of queen_node.enter, for a call that any current copy of the node may serve. */
NullableDatum node_least_epoch(int node);

/* Raise 25006 in a read-only transaction. A proxy on a standby has no others, and may still write to its nodes. */
void guard_change(const char *name);

ErrorData *make_error(int code, const char *message, const char *detail, const char *hint);
[[noreturn]] void raise_error(ErrorData *error);

/* Does the node have version 1.2 or later? Returns null, or why that is unknown. */
ErrorData *node_find_version(int node, bool *is_updated);

/* In milliseconds, for the call of this name; 0 for none. */
int64 node_time_limit(const char *name, int node);

/* Turn what PL/Proxy has raised into what the manual promises. Raises a cancel again. */
ErrorData *node_failure(const char *name, Watched outcome, int node, TimestampTz began);

/* Run send, which calls PL/Proxy. A connection from before a node's restart fails once, hence the repetition. */
template <typename Send>
ErrorData *
node_try_send(const char *name, int node, bool may_repeat, Send send)
{
	for (;; may_repeat = false)
	{
		if (ErrorData *refusal = node_refusal(node))
			return refusal;

		const TimestampTz began = GetCurrentTimestamp();
		const Watched outcome = try_watched(node, node_time_limit(name, node), send);

		if (outcome.error == nullptr)
		{
			remember(Topic::away_until, node, 0);
			return nullptr;
		}

		ErrorData *error = node_failure(name, outcome, node, began);

		if (!may_repeat || outcome.is_expired || error->sqlerrcode != ERRCODE_CONNECTION_FAILURE)
			return error;
	}
}

} // namespace queen::cluster

#endif
