/*
 * route.cpp: see route.h.
 *
 * Raises. Waits for each address of a node for a bounded time. Runs in backends and workers.
 */
#include "route.h"

#include "node_list.h"
#include "server/clock.h"
#include "server/transactions/subtransaction.h"
#include "shared_news.h"
#include "version_check.h"

namespace queen::cluster
{

namespace
{

constexpr char variable[] = "PGHOSTADDR";
constexpr char skipped_host[] = "(skipped by queen_cluster)";

struct KnownRoute
{
	uint32 connection; /* the string_hash that the rest is about */
	MemoryContext memory;
	Hosts hosts;
	Route route;
	char *addresses; /* the value of the variable; null before the first route */
	bool is_valid;
	int64 found_at;
	int64 used_since; /* PL/Proxy's connections are no older */
};

constinit KnownRoute routes[max_nodes] = {};
constinit bool mappings_changed = false;
constinit bool is_variable_set = false;
constinit const char *original_value = nullptr;

bool
has_choice(const KnownRoute *known)
{
	return known->hosts.count > 1 || known->hosts.items[0].needs_lookup;
}

KnownRoute *
known_route(int node)
{
	const NodeList *nodes = node_list();
	KnownRoute *known = &routes[node];

	if (known->connection == nodes->connections[node] && known->connection != 0)
		return known;
	if (known->memory == nullptr)
		known->memory = AllocSetContextCreate(TopMemoryContext, "queen_cluster route", ALLOCSET_SMALL_SIZES);
	*known = {.memory = known->memory, .used_since = monotonic_now()};
	MemoryContextReset(known->memory);

	MemoryContext caller = MemoryContextSwitchTo(known->memory);

	known->hosts = hosts_of(nodes->connections[node] != 0 ? nodes->strings[node] : "");
	known->connection = nodes->connections[node];
	MemoryContextSwitchTo(caller);
	return known;
}

/* PL/Proxy connects anew when it is told that its foreign server has changed. */
void
drop_connections()
{
	const Oid server = get_foreign_server_oid("queen_cluster", true);
	const int64 now = monotonic_now();

	mappings_changed = false;
	CallSyscacheCallbacks(FOREIGNSERVEROID, GetSysCacheHashValue1(FOREIGNSERVEROID, ObjectIdGetDatum(server)));
	for (KnownRoute &known : routes)
		known.used_since = now;
}

void
adopt(KnownRoute *known, const Route &route)
{
	StringInfoData addresses;

	initStringInfo(&addresses);
	for (int i = 0; i < known->hosts.count; i++)
		appendStringInfo(&addresses, "%s%s", i > 0 ? "," : "", i == route.host ? route.address : skipped_host);

	char *old = known->addresses;

	if (old != nullptr && strcmp(old, addresses.data) != 0)
		drop_connections();
	known->addresses = MemoryContextStrdup(known->memory, addresses.data);
	known->route = route;
	known->found_at = monotonic_now();
	known->is_valid = true;
	if (old != nullptr)
		pfree(old);
}

/* With the connection and the user mapping that PL/Proxy uses for the current role. */
const char *
conninfo_of(int node)
{
	const ForeignServer *server = GetForeignServerByName("queen_cluster", false);
	const List *mapping = GetUserMapping(GetUserId(), server->serverid)->options;
	const char *partition = psprintf("p%d", node);
	StringInfoData conninfo;

	if (!DatumGetBool(DirectFunctionCall2(has_server_privilege_id, ObjectIdGetDatum(server->serverid),
										  CStringGetTextDatum("USAGE"))))
		aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_FOREIGN_SERVER, server->servername);
	initStringInfo(&conninfo);
	for (int i = 0; i < list_length(server->options); i++)
		if (auto *option = (DefElem *) list_nth(server->options, i); strcmp(option->defname, partition) == 0)
			appendStringInfoString(&conninfo, defGetString(option));
	if (conninfo.len == 0)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("foreign server queen_cluster lacks node %d", node)));
	append_keyword(&conninfo, "client_encoding", GetDatabaseEncodingName());
	append_keyword(&conninfo, "user", GetUserNameFromId(GetUserId(), false));
	for (int i = 0; i < list_length(mapping); i++)
	{
		auto *option = (DefElem *) list_nth(mapping, i);

		append_keyword(&conninfo, option->defname, defGetString(option));
	}
	return conninfo.data;
}

Connector *
connect_to(int node, const Hosts &hosts, Purpose purpose)
{
	Connector *connector = connector_start(CurTransactionContext, conninfo_of(node), hosts, purpose);

	connector_wait(connector);
	if (connector->progress == Progress::failed)
		ereport(ERROR,
				(errcode(ERRCODE_SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION),
				 errmsg("could not connect to node %d", node), errdetail_internal("%s", connector_report(connector)),
				 errhint("queen_cluster.list_nodes() shows the state of all nodes.")));
	return connector;
}

} // namespace

extern "C"
{
/* PL/Proxy notices a change of the mapping that it uses, but not a new one that overrides that of PUBLIC. */
static void
queen_cluster_mapping_invalidated(Datum arg, SysCacheIdentifier cache, uint32 hash)
{
	mappings_changed = true;
}
}

void
route_init()
{
	CacheRegisterSyscacheCallback(USERMAPPINGOID, queen_cluster_mapping_invalidated, (Datum) 0);
	if (const char *value = getenv(variable))
		original_value = MemoryContextStrdup(TopMemoryContext, value);
}

ErrorData *
route_find(int node, bool must_search)
{
	const NodeNews news = news_of(node);
	KnownRoute *known = known_route(node);

	if (mappings_changed || news.hung_until > known->used_since)
		drop_connections();
	if (!has_choice(known))
		return nullptr;
	if (news.connected_at > known->found_at)
		known->is_valid = false;
	if (known->is_valid)
		return nullptr;
	if (news.is_watched && !must_search && !known->hosts.is_balanced && news.route.host < known->hosts.count)
	{
		adopt(known, news.route);
		return nullptr;
	}

	ErrorData *error = try_in_subtransaction([&] {
		Connector *connector = connect_to(node, known->hosts, Purpose::find_route);

		adopt(known, connector->route);
		connector_free(connector);
	});

	if (error != nullptr && error->sqlerrcode == ERRCODE_QUERY_CANCELED)
		ReThrowError(error);
	return error;
}

bool
route_forget(int node)
{
	routes[node].is_valid = false;
	return routes[node].addresses != nullptr;
}

bool
route_is_detour(int node)
{
	const KnownRoute *known = &routes[node];
	const Host *first = known->hosts.items;

	/* the foreign server lacks a list of hostaddr, which would override the environment */
	return known->route.is_detour || (known->hosts.count > 1 && first->address[0] != '\0' && first->name[0] != '\0');
}

void
route_begin(int node)
{
	is_variable_set = routes[node].addresses != nullptr;
	if (is_variable_set && setenv(variable, routes[node].addresses, 1) != 0)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
}

void
route_end()
{
	if (is_variable_set && (original_value == nullptr || setenv(variable, original_value, 1) != 0))
		(void) unsetenv(variable);
	is_variable_set = false;
}

char *
without_skipped_hosts(const char *message)
{
	StringInfoData kept;

	initStringInfo(&kept);
	for (char *rest = pstrdup(message); rest != nullptr;)
		if (const char *line = strsep(&rest, "\n"); strstr(line, skipped_host) == nullptr)
			appendStringInfo(&kept, "%s\n", line);
	return pchomp(kept.data);
}

Connector *
route_connect(int node)
{
	const KnownRoute *known = &routes[node];
	auto *host = (Host *) palloc(sizeof(Host));

	*host = known->hosts.items[known->route.host];
	if (host->needs_lookup)
		*host = {host->name, known->route.address, host->port};
	return connect_to(node, {host, 1, known->hosts.timeout_ms}, Purpose::call);
}

/* queen_proxy.host_in_use(node) returns integer: its place in the list, from 0 */
SQL_FUNCTION(queen_cluster_host_in_use)
{
	check_version();
	PG_RETURN_INT32(known_route(node_argument(fcinfo))->route.host);
}

} // namespace queen::cluster
