/*
 * listener.cpp: the background worker that listens to all nodes, on one connection each, for all consumers of a proxy.
 *
 * It also pings them, and tells all sessions of a node that does not answer. It counts its own ticks, not the time, so
 * that a stall of the proxy is not blamed on the nodes. It never waits for a single node.
 *
 * Raises. Locks: the list of nodes, while it reads it.
 */
#include <libpq-fe.h>

#include "hints.h"
#include "node_list.h"
#include "server/clock.h"
#include "settings.h"
#include "shared_news.h"
#include "worker.h"

namespace queen::cluster
{

namespace
{

constexpr int tick_ms = 500;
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
	bool is_listening;
	int unanswered_ticks;
	NodeNews news;
	uint32 cluster;			 /* a hash, since a connection may lead into another one */
	int64 epochs[max_nodes]; /* of all nodes, as this one has reported them last */
};

constinit Link links[max_nodes] = {};

void
disconnect(Link *link)
{
	PQfinish(link->connection);
	link->connection = nullptr;
	link->is_listening = link->news.is_updated = false;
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
	const char *conninfos[max_nodes] = {};
	uint32 hashes[max_nodes] = {};
	const uint64 count = worker_query("SELECT l.*, n.connection FROM queen_proxy.listener_connections() l "
									  "JOIN queen_proxy.nodes n USING (number)");

	for (uint64 i = 0; i < count; i++)
	{
		HeapTuple row = SPI_tuptable->vals[i];
		bool isnull;
		const uint8 node = DatumGetUInt8(SPI_getbinval(row, SPI_tuptable->tupdesc, 1, &isnull));

		conninfos[node] = SPI_getvalue(row, SPI_tuptable->tupdesc, 2);
		hashes[node] = connection_hash(SPI_getvalue(row, SPI_tuptable->tupdesc, 3));
	}
	for (int node = 0; node < max_nodes; node++)
	{
		refresh_link(node, conninfos[node]);
		links[node].news.connection = conninfos[node] != nullptr ? hashes[node] : 0;
	}
	worker_commit();
}

bool
flush(Link *link)
{
	const int unsent = PQflush(link->connection);

	link->awaited = WL_SOCKET_READABLE | (unsent > 0 ? WL_SOCKET_WRITEABLE : 0);
	return unsent >= 0;
}

void
note_answer(Link *link)
{
	link->unanswered_ticks = 0;
	link->news.obstacle[0] = '\0';
}

/* The columns are those of queen_node.ping, or say whether the node has that function. */
void
read_ping(Link *link, const PGresult *result)
{
	if (PQnfields(result) < 3)
	{
		link->news.is_updated = PQgetvalue(result, 0, 0)[0] == 't';
		note_answer(link);
		return;
	}
	if (PQgetisnull(result, 0, 0) != 0)
		note_answer(link);
	else
		strlcpy(link->news.obstacle, PQgetvalue(result, 0, 0), sizeof(link->news.obstacle));
	link->cluster = hash_bytes((const unsigned char *) PQgetvalue(result, 0, 2), PQgetlength(result, 0, 2));
	memset(link->epochs, 0, sizeof(link->epochs));
	for (char *rest = PQgetvalue(result, 0, 1); *rest == ' ';)
	{
		const uint8 peer = (uint8) strtoul(rest + 1, &rest, 10);

		link->epochs[peer] = strtoll(rest, &rest, 10);
	}
}

bool
send_ping(Link *link)
{
	const char *query = link->news.is_updated ? "SELECT * FROM queen_node.ping()"
											  : "SELECT pg_catalog.to_regproc('queen_node.ping') IS NOT NULL";

	return PQsendQuery(link->connection, query) != 0 && flush(link);
}

/* Tell the sessions how a node is, and ping it again. */
void
tick(int node)
{
	Link *link = &links[node];
	NodeNews *news = &link->news;

	if (link->conninfo != nullptr)
	{
		const bool is_silent = link->unanswered_ticks * tick_ms >= setting_node_timeout;

		if (is_silent && !news->is_silent)
			ereport(LOG, (errcode(ERRCODE_CONNECTION_FAILURE), errmsg("node %d is away", node),
						  errdetail_internal("%s", silence_detail(news))));
		else if (!is_silent && news->is_silent)
			ereport(LOG, (errmsg("node %d is back", node)));
		link->unanswered_ticks += is_silent ? 0 : 1;
		news->is_silent = is_silent;
		news->is_watched = link->is_listening;
		news->least_epoch = 0;
		for (const Link &peer : links)
			news->least_epoch = Max(news->least_epoch, peer.cluster == link->cluster ? peer.epochs[node] : 0);
	}
	news_publish(node, news);
	if (link->is_listening && PQtransactionStatus(link->connection) == PQTRANS_IDLE && !send_ping(link))
		fail(node);
}

/* The next step of connecting; false if it fails. */
bool
continue_connecting(Link *link)
{
	const bool was_asked = PQstatus(link->connection) == CONNECTION_AWAITING_RESPONSE;
	const PostgresPollingStatusType status = PQconnectPoll(link->connection);
	StringInfoData query;
	bool sent;

	/* a server that refuses this login may admit other roles */
	if (status == PGRES_POLLING_FAILED && was_asked && strstr(PQerrorMessage(link->connection), ":  ") != nullptr)
		note_answer(link);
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

	if (PQconsumeInput(link->connection) == 0 || !flush(link))
		return false;
	while (PGresult *result = PQisBusy(link->connection) != 0 ? nullptr : PQgetResult(link->connection))
	{
		const ExecStatusType status = PQresultStatus(result);

		if (status == PGRES_TUPLES_OK && PQntuples(result) == 1)
			read_ping(link, result);
		else
			note_answer(link);
		PQclear(result);
		if (status != PGRES_COMMAND_OK && status != PGRES_TUPLES_OK)
			return false;
	}
	if (!link->is_listening && PQtransactionStatus(link->connection) == PQTRANS_IDLE)
	{
		/* any hint may have been missed until now */
		link->reported = false;
		link->is_listening = true;
		news_note_change(node, all_channels);
		for (int channel = 0; channel < core::hint_channels; channel++)
			hints_send(channel, -1);
	}
	while (PGnotify *hint = PQnotifies(link->connection))
	{
		const char *number = hint->relname + strnlen(hint->relname, sizeof(channel_prefix) - 1);
		const int channel = (int) (strtoull(number, nullptr, 16) % core::hint_channels);

		news_note_change(node, channel);
		hints_send(channel, node);
		PQfreemem(hint);
	}
	return true;
}

/* Wait for the nodes once, and serve those that are ready. */
void
serve_links(long timeout_ms)
{
	WaitEventSet *set = create_wait_event_set(max_nodes + 2);
	WaitEvent events[max_nodes];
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
	news_claim(DatumGetInt32(arg));
	for (uint64 ticks = 0;; ticks++)
	{
		if (ticks % 2 == 0)
			refresh_links();
		for (int node = 0; node < max_nodes; node++)
			tick(node);

		const int64 next = monotonic_now() / 1000 + tick_ms;

		for (int64 left = tick_ms; left > 0; left = next - monotonic_now() / 1000)
			serve_links(left);
	}
}

} // namespace queen::cluster
