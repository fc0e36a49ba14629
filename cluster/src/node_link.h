/*
 * node_link.h: whether a node can be reached, for how long a call waits for it, and what its failures are called.
 */
#ifndef QUEEN_CLUSTER_NODE_LINK_H
#define QUEEN_CLUSTER_NODE_LINK_H

#include "route.h"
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

/* Returns null, or 55000 if the node has another version, or why it could not be asked. Asks once for each connection. */
ErrorData *node_check_version(int node);

/* In milliseconds, for the call of this name; 0 for none. */
int64 node_time_limit(const char *name, int node);

/* Turn what PL/Proxy has raised into what the manual promises. Raises a cancel again. */
ErrorData *node_failure(const char *name, Watched outcome, int node, TimestampTz began);

/* Returns null if a call can be tried. must_search: the route that the listener or this session knows has failed. */
ErrorData *node_prepare(int node, bool must_search);

/* Keep the reason of a failed connection for warnings, and log it unless the listener does. Returns the error. */
ErrorData *node_note_failure(int node, ErrorData *error);

/* try_watched, with PL/Proxy on the node's route. */
template <typename Send>
Watched
try_routed(int node, int64 limit_ms, Send send)
{
	const Watched outcome = try_watched(node, limit_ms, [&] {
		route_begin(node);
		send();
	});

	route_end();
	return outcome;
}

/* Run send, which calls PL/Proxy. A connection from before a node's restart fails once, hence the repetition. */
template <typename Send>
ErrorData *
node_try_send(const char *name, int node, bool may_repeat, Send send)
{
	for (bool must_search = false;;)
	{
		if (ErrorData *refusal = node_prepare(node, must_search))
			return node_note_failure(node, refusal);

		const TimestampTz began = GetCurrentTimestamp();
		const Watched outcome = try_routed(node, node_time_limit(name, node), send);

		if (outcome.error == nullptr)
		{
			remember(Topic::away_until, node, 0);
			return nullptr;
		}

		ErrorData *error = node_failure(name, outcome, node, began);

		if (route_forget(node) && !must_search &&
			error->sqlerrcode == ERRCODE_SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION)
			must_search = true;
		else if (may_repeat && !outcome.is_expired && error->sqlerrcode == ERRCODE_CONNECTION_FAILURE)
			may_repeat = false;
		else
			return node_note_failure(node, error);
	}
}

} // namespace queen::cluster

#endif
