/*
 * listener.cpp: the background worker that listens to all nodes, on one connection each, for all consumers of a proxy.
 *
 * It also pings them, and tells all sessions where a node answers, or why it does not. It counts its own ticks, not the
 * time, so that a stall of the proxy is not blamed on the nodes. It never waits for a single node.
 *
 * Raises. Locks: the list of nodes, while it reads it.
 */
#include "connector.h"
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

constexpr char channel_prefix[] = "queen_";
constexpr int ticks_between_reviews = 20;

/* A server that is starting refuses logins too, but not for long. */
constexpr int lasting_refusals = 5;

struct Link
{
	MemoryContext memory; /* null: there is no such node */
	char *conninfo;
	Hosts hosts;
	PGconn *connection;
	Connector *connector; /* of the next connection */
	Lookup review;		  /* of the name of the host in use */
	uint32 awaited;		  /* events of the connection's socket */
	bool is_listening;
	bool has_moved; /* a new connection would lead elsewhere */
	int unanswered_ticks;
	int pending_ticks; /* of the last query */
	int refusals;	   /* of the login, in a row */
	int refused_by;
	uint32 failure; /* a hash of the reason that was logged, or 0 */
	NodeNews news;
	uint32 cluster;			 /* a hash, since a connection may lead into another one */
	int64 epochs[max_nodes]; /* of all nodes, as this one has reported them last */
	uint32 mark;			 /* a hash of that column of queen_node.read_news */
	int64 board_total;
};

constinit Link links[max_nodes] = {};
constinit bool catalog_changed = true;

int
number_of(const Link *link)
{
	return (int) (link - links);
}

/* Not before the sessions know that the node is silent, which ends their calls. */
bool
is_hanging(const Link *link)
{
	return link->connection != nullptr && link->news.is_silent &&
		   link->pending_ticks * ping_interval_ms >= setting_node_timeout;
}

void
disconnect(Link *link)
{
	PQfinish(link->connection);
	lookup_cancel(&link->review);
	link->connection = nullptr;
	link->is_listening = link->has_moved = false;
	link->mark = 0;
}

void
stop_connecting(Link *link)
{
	if (link->connector != nullptr)
		connector_free(link->connector);
	link->connector = nullptr;
}

void
report(Link *link, const char *reason)
{
	if (link->failure == string_hash(reason))
		return;
	link->failure = string_hash(reason);
	news_publish_failure(number_of(link), reason);
	ereport(LOG, (errcode(ERRCODE_CONNECTION_FAILURE), errmsg("could not listen to node %d", number_of(link)),
				  errdetail_internal("%s", reason)));
}

void
fail(Link *link)
{
	report(link, printable_message(PQerrorMessage(link->connection)));
	link->news.obstacle[0] = '\0';
	disconnect(link);
}

void
clear_failure(Link *link)
{
	if (link->failure != 0)
		news_publish_failure(number_of(link), "");
	link->failure = 0;
	link->refusals = 0;
}

void
note_answer(Link *link)
{
	link->unanswered_ticks = 0;
	link->news.obstacle[0] = '\0';
}

bool
flush(Link *link)
{
	const int unsent = PQflush(link->connection);

	link->awaited = WL_SOCKET_READABLE | (unsent > 0 ? WL_SOCKET_WRITEABLE : 0);
	return unsent >= 0;
}

bool
send_query(Link *link, const char *query)
{
	link->pending_ticks = 0;
	return PQsendQuery(link->connection, query) != 0 && flush(link);
}

void
take_connection(Link *link)
{
	StringInfoData query;

	if (is_hanging(link))
		link->news.hung_until = monotonic_now();
	disconnect(link);
	link->connection = link->connector->connection;
	link->connector->connection = nullptr;
	link->news.route = link->connector->route;
	initStringInfo(&query);
	for (unsigned long long i = 0; i < core::hint_channels; i++)
		appendStringInfo(&query, "LISTEN %s%016llx;", channel_prefix, core::first_hint_channel + i);
	if (PQsetnonblocking(link->connection, 1) != 0 || !send_query(link, query.data))
		fail(link);
}

void
continue_connecting(Link *link, bool is_ready)
{
	connector_step(link->connector, is_ready);
	if (connector_is_busy(link->connector))
		return;
	link->refused_by = link->connector->refused_by;
	if (link->connector->progress == Progress::succeeded)
		take_connection(link);
	else
	{
		report(link, connector_report(link->connector));
		link->refusals = link->refused_by >= 0 && link->connection == nullptr ? link->refusals + 1 : 0;
		link->has_moved = false;
		/* a server that refuses this login may admit other roles */
		if (link->refusals > 0)
			note_answer(link);
	}
	stop_connecting(link);
}

/* Follow a change of a node's connection string. */
void
refresh_link(Link *link, const char *conninfo)
{
	if (link->memory != nullptr && (conninfo == nullptr || strcmp(conninfo, link->conninfo) != 0))
	{
		disconnect(link);
		clear_failure(link);
		MemoryContextDelete(link->memory);
		*link = {};
	}
	if (conninfo == nullptr || link->memory != nullptr)
		return;
	link->memory = AllocSetContextCreate(TopMemoryContext, "queen_cluster link", ALLOCSET_SMALL_SIZES);

	MemoryContext caller = MemoryContextSwitchTo(link->memory);

	link->conninfo = pstrdup(conninfo);
	link->hosts = hosts_of(conninfo);
	MemoryContextSwitchTo(caller);
}

/* Reading the connections costs more than all pings. */
bool
may_have_new_links()
{
	/* a new transaction receives the invalidations */
	StartTransactionCommand();
	CommitTransactionCommand();

	const bool has_changed = catalog_changed || ConfigReloadPending;

	catalog_changed = false;
	return has_changed;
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
		hashes[node] = string_hash(SPI_getvalue(row, SPI_tuptable->tupdesc, 3));
	}
	for (int node = 0; node < max_nodes; node++)
	{
		refresh_link(&links[node], conninfos[node]);
		links[node].news.connection = conninfos[node] != nullptr ? hashes[node] : 0;
	}
	worker_commit();
}

/* After a switchover the old server may go on answering, while it is read-only or its name leads to the new one. */
void
review_route(Link *link, bool is_due)
{
	const Host *host = &link->hosts.items[link->news.route.host];

	if (link->review.child != 0 && lookup_poll(&link->review))
	{
		link->has_moved = link->review.found.count > 0;
		for (int i = 0; i < link->review.found.count; i++)
			link->has_moved &= strcmp(link->review.found.items[i], link->news.route.address) != 0;
	}
	if (!is_due || (link->hosts.count == 1 && !host->needs_lookup))
		return;
	if (const char *value = PQparameterStatus(link->connection, "default_transaction_read_only");
		value != nullptr && strcmp(value, "on") == 0)
		link->has_moved = true;
	else if (host->needs_lookup && link->review.child == 0)
		lookup_start(&link->review, host->name);
}

/* A connection in doubt is kept until there is a better one. */
void
keep_connected(Link *link, uint64 ticks)
{
	if (link->is_listening)
		review_route(link, ticks % ticks_between_reviews == 0);
	if (link->connection != nullptr && !is_hanging(link) && !link->has_moved)
		stop_connecting(link);
	else if (link->connector == nullptr && ticks % 2 == 0)
		link->connector = connector_start(link->memory, link->conninfo, link->hosts, Purpose::listen);
	if (link->connector != nullptr)
		continue_connecting(link, false);
}

bool
send_ping(Link *link)
{
	return send_query(link, psprintf("SELECT ping.*, n.* FROM queen_node.read_news('%lld') n, queen_node.ping()",
									 link->mark != 0 ? (long long) link->board_total : -1));
}

void
read_news(Link *link, const char *mark, const char *total, const char *hex)
{
	BoardDigest digest;

	link->mark = mark[0] != '\0' ? string_hash(mark) : 0;
	link->board_total = strtoll(total, nullptr, 10);
	if (strlen(hex) == 2 * sizeof(digest))
	{
		(void) hex_decode(hex, 2 * sizeof(digest), (char *) &digest);
		news_publish_board(number_of(link), &digest);
	}
}

void
read_ping(Link *link, const PGresult *result)
{
	const auto column = [result](int number) { return PQgetvalue(result, 0, number); };

	clear_failure(link);
	if (PQgetisnull(result, 0, 0) != 0)
		note_answer(link);
	else
		strlcpy(link->news.obstacle, column(0), sizeof(link->news.obstacle));
	link->cluster = string_hash(column(2));
	memset(link->epochs, 0, sizeof(link->epochs));
	for (char *rest = column(1); *rest == ' ';)
	{
		const uint8 peer = (uint8) strtoul(rest + 1, &rest, 10);

		link->epochs[peer] = strtoll(rest, &rest, 10);
	}
	read_news(link, column(3), column(4), column(5));
}

/* Decide whether a node is away. */
void
assess(Link *link)
{
	const int node = number_of(link);
	const bool is_silent = link->unanswered_ticks * ping_interval_ms >= setting_node_timeout;
	/* on the way to the host that has answered last time */
	const bool is_excused =
		link->refusals > 0 && link->connector != nullptr && link->connector->route.host < link->refused_by;
	NodeNews *news = &link->news;

	if (is_silent && !news->is_silent)
	{
		if (link->connector != nullptr && link->failure == 0)
			report(link, connector_report(link->connector));
		ereport(LOG, (errcode(ERRCODE_CONNECTION_FAILURE), errmsg("node %d is away", node),
					  errdetail_internal("%s", silence_detail(node, news))));
	}
	else if (!is_silent && news->is_silent)
		ereport(LOG, (errmsg("node %d is back", node)));
	link->unanswered_ticks += is_silent || is_excused ? 0 : 1;
	link->pending_ticks += is_hanging(link) || link->connection == nullptr ? 0 : 1;
	news->is_silent = is_silent;
	news->is_watched = link->is_listening;
	news->is_refused = link->refusals >= lasting_refusals;
	news->least_epoch = 0;
	for (const Link &peer : links)
		news->least_epoch = Max(news->least_epoch, peer.cluster == link->cluster ? peer.epochs[node] : 0);
}

/* Tell the sessions how a node is, and ping it again. */
void
tick(Link *link, uint64 ticks)
{
	if (link->memory != nullptr)
		assess(link);
	link->news.mark = link->mark;
	news_publish(number_of(link), &link->news);
	if (link->is_listening && PQtransactionStatus(link->connection) == PQTRANS_IDLE && !send_ping(link))
		fail(link);
	if (link->memory != nullptr)
		keep_connected(link, ticks);
}

/* Pass on what a node has sent; false if the connection is of no more use. */
bool
receive(Link *link)
{
	const int node = number_of(link);

	if (PQconsumeInput(link->connection) == 0 || !flush(link))
		return false;
	while (PGresult *result = PQisBusy(link->connection) != 0 ? nullptr : PQgetResult(link->connection))
	{
		const ExecStatusType status = PQresultStatus(result);

		if (status == PGRES_TUPLES_OK && PQntuples(result) == 1)
			read_ping(link, result);
		PQclear(result);
		if (status != PGRES_COMMAND_OK && status != PGRES_TUPLES_OK)
		{
			link->refusals++;
			note_answer(link);
			return false;
		}
	}
	while (PGnotify *hint = PQnotifies(link->connection))
	{
		const char *number = hint->relname + strnlen(hint->relname, sizeof(channel_prefix) - 1);
		const int channel = (int) (strtoull(number, nullptr, 16) % core::hint_channels);

		news_note_hint(node, channel);
		hints_send(channel, node);
		PQfreemem(hint);
	}
	if (link->is_listening || PQtransactionStatus(link->connection) != PQTRANS_IDLE)
		return true;
	/* any hint may have been missed until now */
	link->is_listening = true;
	link->news.connected_at = monotonic_now();
	news_note_change(node, all_channels);
	for (int channel = 0; channel < core::hint_channels; channel++)
		hints_send(channel, -1);
	/* a node whose ping hangs must not seem to be back with each new connection */
	if (!link->news.is_silent)
		note_answer(link);
	return send_ping(link);
}

/* Wait for the nodes once, and serve those that are ready. */
void
serve_links(long timeout_ms)
{
	WaitEventSet *set = create_wait_event_set(2 * max_nodes + 2);
	WaitEvent events[max_nodes];
	int count;

	AddWaitEventToSet(set, WL_LATCH_SET, PGINVALID_SOCKET, MyLatch, nullptr);
	AddWaitEventToSet(set, WL_EXIT_ON_PM_DEATH, PGINVALID_SOCKET, nullptr, nullptr);
	for (Link &link : links)
	{
		if (link.connection != nullptr)
			AddWaitEventToSet(set, link.awaited, PQsocket(link.connection), nullptr, &link);
		if (link.connector != nullptr)
			AddWaitEventToSet(set, link.connector->awaited, connector_socket(link.connector), nullptr, &link);
	}
	count = WaitEventSetWait(set, timeout_ms, events, lengthof(events), PG_WAIT_EXTENSION);
	FreeWaitEventSet(set);
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
	for (int i = 0; i < count; i++)
	{
		Link *link = (Link *) events[i].user_data;

		if (link == nullptr)
			continue;
		if (link->connector != nullptr && events[i].fd == connector_socket(link->connector))
			continue_connecting(link, true);
		else if (link->connection != nullptr && !receive(link))
			fail(link);
	}
}

} // namespace

extern "C"
{
/* The child of a lookup is attached to shared memory, so it could keep the server from starting again. */
static void
queen_cluster_listener_exits(int code, Datum arg)
{
	for (Link &link : links)
	{
		stop_connecting(&link);
		disconnect(&link);
	}
}

static void
queen_cluster_listener_table_invalidated(Datum arg, Oid relid)
{
	catalog_changed = true;
}

static void
queen_cluster_listener_mapping_invalidated(Datum arg, SysCacheIdentifier cache, uint32 hash)
{
	catalog_changed = true;
}
}

extern "C" PGDLLEXPORT void queen_cluster_listener_main(Datum arg);

void
queen_cluster_listener_main(Datum arg)
{
	MemoryContext per_tick = AllocSetContextCreate(TopMemoryContext, "queen_cluster tick", ALLOCSET_DEFAULT_SIZES);

	worker_start();
	before_shmem_exit(queen_cluster_listener_exits, (Datum) 0);
	CacheRegisterRelcacheCallback(queen_cluster_listener_table_invalidated, (Datum) 0);
	CacheRegisterSyscacheCallback(USERMAPPINGOID, queen_cluster_listener_mapping_invalidated, (Datum) 0);
	news_claim(DatumGetInt32(arg));
	for (uint64 ticks = 0;; ticks++)
	{
		if (ticks % 2 == 0 && (may_have_new_links() || ticks % ticks_between_reviews == 0))
			refresh_links();
		MemoryContextSwitchTo(per_tick);
		MemoryContextReset(per_tick);
		for (Link &link : links)
			tick(&link, ticks);

		const int64 next = monotonic_now() / 1000 + ping_interval_ms;

		for (int64 left = ping_interval_ms; left > 0; left = next - monotonic_now() / 1000)
			serve_links(left);
	}
}

} // namespace queen::cluster
