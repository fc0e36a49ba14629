/*
 * connector.h: connecting to the first address that answers, without blocking.
 *
 * PQconnectPoll ignores connect_timeout, so it never gets past a silent host, and it blocks while it looks up a name. A
 * connector therefore gives libpq one address at a time. The functions raise for memory only, except connector_wait.
 */
#ifndef QUEEN_CLUSTER_CONNECTOR_H
#define QUEEN_CLUSTER_CONNECTOR_H

#include <libpq-fe.h>

#include "hosts.h"

namespace queen::cluster
{

enum class Purpose
{
	listen, /* nobody waits, so a slow name service or a slow only host gets more time */
	call,
	find_route, /* if there is only one address, no connection is made */
};

enum class Progress
{
	looking_up,
	connecting,
	succeeded,
	failed,
};

struct Connector
{
	Progress progress;
	Route route;
	PGconn *connection; /* to keep it, set this to null */
	uint32 awaited;		/* events of connector_socket */
	int refused_by;		/* the host whose server has refused the login, or -1 */

	/* private */
	MemoryContext memory;
	MemoryContextCallback cleanup;
	const char *conninfo;
	Hosts hosts;
	Purpose purpose;
	int hosts_left;
	int next_address;
	Lookup lookup;
	int64 deadline;
	StringInfoData failures;
};

/* It is freed with the parent context at the latest. conninfo and hosts must last as long. */
Connector *connector_start(MemoryContext parent, const char *conninfo, const Hosts &hosts, Purpose purpose);
void connector_free(Connector *connector);

inline bool
connector_is_busy(const Connector *connector)
{
	return connector->progress < Progress::succeeded;
}

/* While it is busy, call connector_step when the socket is ready, and now and then when it is not. */
int connector_socket(const Connector *connector);
void connector_step(Connector *connector, bool is_ready);

/* Do that until it has ended. Raises a cancel. */
void connector_wait(Connector *connector);

/* Why it has not succeeded so far: a line for each address. */
char *connector_report(const Connector *connector);

/* A server's message may be in another encoding. Returns a valid copy without the last newline. */
char *printable_message(const char *message);

} // namespace queen::cluster

#endif
