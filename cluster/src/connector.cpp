/*
 * connector.cpp: see connector.h. No locks. Runs in backends and workers.
 */
#include "connector.h"

#include "server/clock.h"
#include "settings.h"

namespace queen::cluster
{

namespace
{

constexpr int64 long_wait_ms = 10000;

const Host *
current_host(const Connector *connector)
{
	return &connector->hosts.items[connector->route.host];
}

bool
has_one_address(const Connector *connector)
{
	return connector->hosts.count == 1 && connector->lookup.found.count == 1;
}

void
begin_step(Connector *connector, Progress progress, uint32 awaited)
{
	int64 limit_ms = connector->hosts.timeout_ms > 0 ? connector->hosts.timeout_ms : setting_node_timeout;

	if (connector->purpose == Purpose::listen && (progress == Progress::looking_up || has_one_address(connector)))
		limit_ms = Max(limit_ms, long_wait_ms);
	connector->progress = progress;
	connector->awaited = awaited;
	connector->deadline = monotonic_now() + limit_ms * 1000;
}

void
describe_silence(const Connector *connector, StringInfo out)
{
	const Host *host = current_host(connector);

	if (connector->progress == Progress::looking_up)
		appendStringInfo(out, "could not translate host name \"%s\" to address", host->name);
	else
		appendStringInfo(out, "connection to server at \"%s\", port %s failed", PQhost(connector->connection),
						 host->port[0] != '\0' ? host->port : DEF_PGPORT_STR);
	appendStringInfo(out, ": no answer within %s\n",
					 connector->hosts.timeout_ms > 0 ? "connect_timeout" : "queen_cluster.node_timeout");
}

void
end_attempt(Connector *connector)
{
	lookup_cancel(&connector->lookup);
	PQfinish(connector->connection);
	connector->connection = nullptr;
}

void
note_lookup(Connector *connector)
{
	if (connector->lookup.found.count == 0)
		appendStringInfo(&connector->failures, "could not translate host name \"%s\" to address: %s\n",
						 current_host(connector)->name, connector->lookup.found.error);
}

/* Returns whether a lookup is under way. */
bool
begin_next_host(Connector *connector)
{
	connector->route.host = (connector->route.host + 1) % connector->hosts.count;
	connector->hosts_left--;
	connector->next_address = 0;
	if (!current_host(connector)->needs_lookup)
	{
		connector->lookup.found.count = 1;
		strlcpy(connector->lookup.found.items[0], current_host(connector)->address, address_size);
		return false;
	}
	lookup_start(&connector->lookup, current_host(connector)->name);
	begin_step(connector, Progress::looking_up, WL_SOCKET_READABLE);
	if (!lookup_poll(&connector->lookup))
		return true;
	note_lookup(connector);
	return false;
}

/* Returns false if it has failed at once. */
bool
begin_next_address(Connector *connector)
{
	StringInfoData conninfo;

	strlcpy(connector->route.address, connector->lookup.found.items[connector->next_address++], address_size);
	connector->route.is_detour = connector->failures.len > 0 || connector->route.host > 0;
	if (connector->purpose == Purpose::find_route && has_one_address(connector))
	{
		connector->progress = Progress::succeeded;
		return true;
	}
	initStringInfo(&conninfo);
	appendStringInfoString(&conninfo, connector->conninfo);
	append_keyword(&conninfo, "host", current_host(connector)->name);
	append_keyword(&conninfo, "hostaddr", connector->route.address);
	append_keyword(&conninfo, "port", current_host(connector)->port);
	connector->connection = PQconnectStart(conninfo.data);
	pfree(conninfo.data);
	begin_step(connector, Progress::connecting, WL_SOCKET_WRITEABLE);
	if (PQstatus(connector->connection) != CONNECTION_BAD)
		return true;
	appendStringInfoString(&connector->failures, PQerrorMessage(connector->connection));
	return false;
}

void
try_next(Connector *connector)
{
	for (;;)
	{
		const bool has_address = connector->next_address < connector->lookup.found.count;

		end_attempt(connector);
		if (!has_address && connector->hosts_left == 0)
			break;
		if (has_address ? begin_next_address(connector) : begin_next_host(connector))
			return;
	}
	connector->progress = Progress::failed;
}

void
continue_connecting(Connector *connector)
{
	PGconn *connection = connector->connection;
	const bool was_asked = PQstatus(connection) == CONNECTION_AWAITING_RESPONSE;
	const PostgresPollingStatusType status = PQconnectPoll(connection);

	connector->awaited = status == PGRES_POLLING_READING ? WL_SOCKET_READABLE : WL_SOCKET_WRITEABLE;
	if (status == PGRES_POLLING_OK)
		connector->progress = Progress::succeeded;
	if (status != PGRES_POLLING_FAILED)
		return;
	/* only a server's message has two spaces after its severity */
	if (PQconnectionNeedsPassword(connection) != 0 ||
		(was_asked && strstr(PQerrorMessage(connection), ":  ") != nullptr))
		connector->refused_by = connector->route.host;
	appendStringInfoString(&connector->failures, PQerrorMessage(connection));
	try_next(connector);
}

} // namespace

extern "C"
{
static void
queen_cluster_connector_freed(void *connector)
{
	end_attempt((Connector *) connector);
}
}

Connector *
connector_start(MemoryContext parent, const char *conninfo, const Hosts &hosts, Purpose purpose)
{
	MemoryContext memory = AllocSetContextCreate(parent, "queen_cluster connector", ALLOCSET_SMALL_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(memory);
	auto *connector = (Connector *) palloc(sizeof(Connector));

	*connector = {.route = {hosts.is_balanced ? MyProcPid % hosts.count : -1},
				  .refused_by = -1,
				  .memory = memory,
				  .cleanup = {queen_cluster_connector_freed, connector},
				  .conninfo = conninfo,
				  .hosts = hosts,
				  .purpose = purpose,
				  .hosts_left = hosts.count};
	initStringInfo(&connector->failures);
	MemoryContextRegisterResetCallback(memory, &connector->cleanup);
	MemoryContextSwitchTo(caller);
	try_next(connector);
	return connector;
}

void
connector_free(Connector *connector)
{
	MemoryContextDelete(connector->memory);
}

int
connector_socket(const Connector *connector)
{
	Assert(connector_is_busy(connector));
	return connector->progress == Progress::looking_up ? connector->lookup.socket : PQsocket(connector->connection);
}

void
connector_step(Connector *connector, bool is_ready)
{
	if (connector->progress == Progress::looking_up && lookup_poll(&connector->lookup))
	{
		note_lookup(connector);
		try_next(connector);
	}
	else if (connector->progress == Progress::connecting && is_ready)
		continue_connecting(connector);
	else if (connector_is_busy(connector) && monotonic_now() >= connector->deadline)
	{
		describe_silence(connector, &connector->failures);
		try_next(connector);
	}
}

void
connector_wait(Connector *connector)
{
	constexpr long step_ms = 100;

	while (connector_is_busy(connector))
	{
		const int awaited = (int) connector->awaited;
		const int events = WaitLatchOrSocket(MyLatch, WL_LATCH_SET | WL_EXIT_ON_PM_DEATH | WL_TIMEOUT | awaited,
											 connector_socket(connector), step_ms, PG_WAIT_EXTENSION);

		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
		connector_step(connector, (events & awaited) != 0);
	}
}

char *
connector_report(const Connector *connector)
{
	StringInfoData report;

	initStringInfo(&report);
	appendStringInfoString(&report, connector->failures.data);
	if (connector_is_busy(connector))
		describe_silence(connector, &report);
	return printable_message(report.data);
}

char *
printable_message(const char *message)
{
	char *copy = pchomp(message);

	if (!pg_verifymbstr(copy, (int) strlen(copy), true))
		for (char *byte = copy; *byte != '\0'; byte++)
			*byte = IS_HIGHBIT_SET(*byte) ? '?' : *byte;
	return copy;
}

} // namespace queen::cluster
