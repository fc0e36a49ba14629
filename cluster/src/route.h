/*
 * route.h: at which of a node's addresses this session reaches it.
 *
 * PL/Proxy hands libpq the foreign server's string as it is, and would hang at a silent host or name service. But libpq
 * takes hostaddr from the environment. During a call, that has the address at which the listener, or else this session,
 * has found the node, and for each other host an invalid one, which libpq skips.
 */
#ifndef QUEEN_CLUSTER_ROUTE_H
#define QUEEN_CLUSTER_ROUTE_H

#include "connector.h"

namespace queen::cluster
{

/* Called once by _PG_init. */
void route_init();

/* Call before each call of PL/Proxy, and before the others here. Returns null, or why no address answers. Raises a cancel. */
ErrorData *route_find(int node, bool must_search);

/* The node may have gone elsewhere. Returns false if it has only one address. */
bool route_forget(int node);

/* Would libpq by itself begin at another address? */
bool route_is_detour(int node);

/* Set the environment for a call, and restore it. Only route_begin raises. */
void route_begin(int node);
void route_end();

/* Remove libpq's complaints about the skipped hosts from a message. */
char *without_skipped_hosts(const char *message);

/* A connection of its own for the current role, which ends with the current subtransaction's abort. Raises 08001. */
Connector *route_connect(int node);

} // namespace queen::cluster

#endif
