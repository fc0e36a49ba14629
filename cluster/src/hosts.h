/*
 * hosts.h: the hosts of a connection string. The functions raise for memory only.
 */
#ifndef QUEEN_CLUSTER_HOSTS_H
#define QUEEN_CLUSTER_HOSTS_H

#include "lookup.h"

namespace queen::cluster
{

/* The values of host, hostaddr and port; empty for the default. */
struct Host
{
	const char *name;
	const char *address;
	const char *port;
	bool needs_lookup;
};

struct Hosts
{
	Host *items;
	int count;		  /* at least 1 */
	int64 timeout_ms; /* connect_timeout, or 0 */
	bool is_balanced; /* load_balance_hosts */
};

/* Where a server has answered. */
struct Route
{
	int host;					/* its place in the list */
	char address[address_size]; /* empty if the host's name says it all */
	bool is_detour;				/* libpq would try another address first */
};

/* As libpq would complete them from the environment and a service file. */
Hosts hosts_of(const char *connection);

/* Append a keyword to a connection string, where it overrides an earlier one. */
void append_keyword(StringInfo connection, const char *keyword, const char *value);

} // namespace queen::cluster

#endif
