/*
 * node_call.h: one call of a proxy to one node, through PL/Proxy, in a bounded time.
 */
#ifndef QUEEN_CLUSTER_NODE_CALL_H
#define QUEEN_CLUSTER_NODE_CALL_H

#include "invoke.h"
#include "node_link.h"
#include "routines.h"
#include "wire.h"

namespace queen::cluster
{

struct NodeCall
{
	const char *name;		/* queen_proxy.send_NAME carries it, unless it is packed */
	const Routine *routine; /* null unless it is packed */
	bool changes;			/* it is refused in a read-only transaction, and not repeated */
	bool has_tenant;
	Arguments arguments;
	int node;
	NullableDatum epoch; /* that the node must have, if any */
};

struct CallResult
{
	WireRow row;			/* the last one */
	int first;				/* the columns before this one are the caller's */
	Tuplestorestate *store; /* null if there is only one row */
	int64 count;
};

/* Returns null, or the error of the node or of the connection. Raises a cancel, and for a read-only transaction. */
ErrorData *node_call(const NodeCall &call, CallResult *result);

/* Of an error 55000: is the call itself to blame, so that no other node should be tried? */
bool is_refusal(const char *message);

} // namespace queen::cluster

#endif
