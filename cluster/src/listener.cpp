/*
 * listener.cpp: the background worker that listens to all nodes, on one connection each, for all consumers of a proxy.
 *
 * It never waits for a single node, and sends nothing but LISTEN. Raises. Locks: the list of nodes, while it reads it.
 */
#include <libpq-fe.h>

#include "hints.h"
#include "worker.h"

namespace queen::cluster
{

namespace
{

constexpr int most_nodes = PG_UINT8_MAX + 1;
constexpr int refresh_interval_ms = 1000;
constexpr int connect_timeout_ms = 10000;
constexpr char channel_prefix[] = "queen_";

struct Link
{
	char *conninfo; /* null: there is no such node */
	PGconn *connection;
	TimestampTz started_at;
	uint32 awaited; /* events of the socket */
	bool connecting;
	bool reported; /* the log knows that the node is away */
};

constinit Link links[most_nodes] = {};

void
disconnect(Link *link)
{
	PQfinish(link->connection);
	link->connection = nullptr;
}

void
fail(int node, const char *reason = nullptr)
{
	Link *link = &links[node];

	if (!link->reported)
		ereport(LOG, (errcode(ERRCODE_CONNECTION_FAILURE), errmsg("could not listen to node %d", node),
					  errdetail_internal("%s", pchomp(reason != nullptr ? reason : PQerrorMessage(link->connection)))));
	link->reported = true;
	disconnect(link);
}

/* Follow a change of a node's connection string, and connect if there is no connection. */
void
refresh_link(int node, const char *conninfo)
{
	Link *link = &links[node];

	if (link->conninfo != nullptr && (conninfo == nullptr || strcmp(conninfo, link->conninfo) != 0))
	{
		disconnect(link);
		pfree(link->conninfo);
		*link = {};
	}
	if (conninfo == nullptr)
		return;
	if (link->conninfo == nullptr)
		link->conninfo = MemoryContextStrdup(TopMemoryContext, conninfo);
	if (link->connection == nullptr)
	{
		link->connection = PQconnectStart(conninfo);
		link->started_at = GetCurrentTimestamp();
		link->awaited = WL_SOCKET_WRITEABLE;
		link->connecting = true;
		if (PQstatus(link->connection) == CONNECTION_BAD)
			fail(node);
	}
	else if (link->connecting &&
			 TimestampDifferenceExceeds(link->started_at, GetCurrentTimestamp(), connect_timeout_ms))
		fail(node, "The connection attempt timed out.");
}

void
refresh_links()
{
	const char *conninfos[most_nodes] = {};
	const uint64 count = worker_query("SELECT * FROM queen_proxy.listener_connections()");

	for (uint64 i = 0; i < count; i++)
	{
		HeapTuple row = SPI_tuptable->vals[i];
		bool isnull;

		conninfos[DatumGetUInt8(SPI_getbinval(row, SPI_tuptable->tupdesc, 1, &isnull))] =
			SPI_getvalue(row, SPI_tuptable->tupdesc, 2);
	}
	for (int node = 0; node < most_nodes; node++)
		refresh_link(node, conninfos[node]);
	worker_commit();
}

bool
flush(Link *link)
{
	const int unsent = PQflush(link->connection);

	link->awaited = WL_SOCKET_READABLE | (unsent > 0 ? WL_SOCKET_WRITEABLE : 0);
	return unsent >= 0;
}

/* The next step of connecting; false if it fails. */
bool
continue_connecting(Link *link)
{
	const PostgresPollingStatusType status = PQconnectPoll(link->connection);
	StringInfoData query;
	bool sent;

	link->awaited = status == PGRES_POLLING_READING ? WL_SOCKET_READABLE : WL_SOCKET_WRITEABLE;
	if (status != PGRES_POLLING_OK)
		return status != PGRES_POLLING_FAILED;
	link->connecting = false;
	initStringInfo(&query);
	for (unsigned long long i = 0; i < core::hint_channels; i++)
		appendStringInfo(&query, "LISTEN %s%016llx;", channel_prefix, core::first_hint_channel + i);
	sent = PQsetnonblocking(link->connection, 1) == 0 && PQsendQuery(link->connection, query.data) != 0;
	pfree(query.data);
	return sent && flush(link);
}

/* Pass on what a node has sent; false if the connection is of no more use. */
bool
receive(int node)
{
	Link *link = &links[node];
	const bool was_subscribing = PQtransactionStatus(link->connection) == PQTRANS_ACTIVE;

	if (PQconsumeInput(link->connection) == 0 || !flush(link))
		return false;
	while (PGresult *result = PQisBusy(link->connection) != 0 ? nullptr : PQgetResult(link->connection))
	{
		const ExecStatusType status = PQresultStatus(result);

		PQclear(result);
		if (status != PGRES_COMMAND_OK)
			return false;
	}
	if (was_subscribing && PQtransactionStatus(link->connection) == PQTRANS_IDLE)
	{
		/* any hint may have been missed until now */
		link->reported = false;
		for (int channel = 0; channel < core::hint_channels; channel++)
			hints_send(channel, -1);
	}
	while (PGnotify *hint = PQnotifies(link->connection))
	{
		const char *number = hint->relname + strnlen(hint->relname, sizeof(channel_prefix) - 1);

		hints_send((int) (strtoull(number, nullptr, 16) % core::hint_channels), node);
		PQfreemem(hint);
	}
	return true;
}

/* Wait for the nodes once, and serve those that are ready. */
void
serve_links(long timeout_ms)
{
	WaitEventSet *set = create_wait_event_set(most_nodes + 2);
	WaitEvent events[most_nodes];
	int count;

	AddWaitEventToSet(set, WL_LATCH_SET, PGINVALID_SOCKET, MyLatch, nullptr);
	AddWaitEventToSet(set, WL_EXIT_ON_PM_DEATH, PGINVALID_SOCKET, nullptr, nullptr);
	for (Link &link : links)
		if (link.connection != nullptr)
			AddWaitEventToSet(set, link.awaited, PQsocket(link.connection), nullptr, &link);
	count = WaitEventSetWait(set, timeout_ms, events, lengthof(events), PG_WAIT_EXTENSION);
	FreeWaitEventSet(set);
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
	for (int i = 0; i < count; i++)
	{
		Link *link = (Link *) events[i].user_data;

		if (link != nullptr && !(link->connecting ? continue_connecting(link) : receive((int) (link - links))))
			fail((int) (link - links));
	}
}

} // namespace

extern "C" PGDLLEXPORT void queen_cluster_listener_main(Datum arg);

void
queen_cluster_listener_main(Datum arg)
{
	worker_start();
	for (;;)
	{
		TimestampTz next;

		refresh_links();
		next = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), refresh_interval_ms);
		while (const long left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), next))
			serve_links(left);
	}
}

} // namespace queen::cluster
