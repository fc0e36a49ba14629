/*
 * node_list.h: the nodes of this proxy, cached until they change.
 */
#ifndef QUEEN_CLUSTER_NODE_LIST_H
#define QUEEN_CLUSTER_NODE_LIST_H

#include "server/calls/errors.h"

namespace queen::cluster
{

inline constexpr int max_nodes = PG_UINT8_MAX + 1;

struct NodeList
{
	int count;
	uint8 numbers[max_nodes];		/* ascending */
	uint32 connections[max_nodes];	/* by number: string_hash, or 0 if there is no such node */
	const char *strings[max_nodes]; /* by number: the connection itself */
	int64 query_timeout_ms;			/* of the foreign server; 0 for none */
};

/* Called once by _PG_init. */
void node_list_init();

/* The next call may change the result. Raises. */
const NodeList *node_list();

/* The first argument, checked. */
inline int
node_argument(FunctionCallInfo fcinfo)
{
	return (int) count_argument(fcinfo, 0, "node", 0, max_nodes - 1);
}

/* Above all file descriptors that a process of a proxy has open. */
inline int
descriptor_limit()
{
	return max_files_per_process + 4 * max_nodes;
}

/* Never 0. Never raises. */
uint32 string_hash(const char *connection);

} // namespace queen::cluster

#endif
