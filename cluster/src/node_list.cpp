/*
 * node_list.cpp: see node_list.h.
 *
 * Raises, except in the callbacks. Locks: queen_proxy.nodes, while it is read. Runs in backends and workers.
 */
#include "node_list.h"

#include "session_memory.h"

namespace queen::cluster
{

namespace
{

constinit NodeList nodes = {};
constinit MemoryContext strings_memory = nullptr;
constinit Oid node_table = InvalidOid;
constinit uint64 invalidations = 1;
constinit uint64 read_at = 0; /* the value of invalidations for which nodes is valid */

int64
read_query_timeout()
{
	const ForeignServer *server = GetForeignServerByName("queen_cluster", true);

	for (int i = 0; server != nullptr && i < list_length(server->options); i++)
		if (auto *option = (DefElem *) list_nth(server->options, i); strcmp(option->defname, "query_timeout") == 0)
			return (int64) pg_strtoint32(defGetString(option)) * 1000;
	return 0;
}

void
read_nodes()
{
	NodeList fresh = {.query_timeout_ms = read_query_timeout()};

	if (strings_memory == nullptr)
		strings_memory = AllocSetContextCreate(TopMemoryContext, "queen_cluster nodes", ALLOCSET_SMALL_SIZES);
	MemoryContextReset(strings_memory);
	node_table = get_relname_relid("nodes", get_namespace_oid("queen_proxy", false));

	Relation table = table_open(node_table, AccessShareLock);
	Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
	TupleTableSlot *slot = table_slot_create(table, nullptr);
	TableScanDesc scan = table_beginscan(table, snapshot, 0, nullptr, SO_NONE);

	while (table_scan_getnextslot(scan, ForwardScanDirection, slot))
	{
		slot_getallattrs(slot);

		const uint8 node = DatumGetUInt8(slot->tts_values[0]);

		fresh.strings[node] = MemoryContextStrdup(strings_memory, TextDatumGetCString(slot->tts_values[1]));
		fresh.connections[node] = string_hash(fresh.strings[node]);
	}
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	UnregisterSnapshot(snapshot);
	table_close(table, AccessShareLock);
	for (int node = 0; node < max_nodes; node++)
	{
		if (fresh.connections[node] != 0)
			fresh.numbers[fresh.count++] = (uint8) node;
		/* what the session has learned of one server says nothing of its successor */
		if (fresh.connections[node] != nodes.connections[node])
			for (Topic topic : {Topic::away_until, Topic::silent_until, Topic::has_version})
				remember(topic, node, 0);
	}
	nodes = fresh;
}

} // namespace

extern "C"
{
static void
queen_cluster_table_invalidated(Datum arg, Oid relid)
{
	if (!OidIsValid(relid) || relid == node_table)
		invalidations++;
}

static void
queen_cluster_server_invalidated(Datum arg, SysCacheIdentifier cache, uint32 hash)
{
	invalidations++;
}
}

void
node_list_init()
{
	CacheRegisterRelcacheCallback(queen_cluster_table_invalidated, (Datum) 0);
	CacheRegisterSyscacheCallback(FOREIGNSERVEROID, queen_cluster_server_invalidated, (Datum) 0);
}

const NodeList *
node_list()
{
	while (read_at != invalidations)
	{
		const uint64 seen = invalidations;

		read_nodes();
		read_at = seen;
	}
	return &nodes;
}

uint32
string_hash(const char *connection)
{
	return hash_bytes((const unsigned char *) connection, (int) strlen(connection)) | 1;
}

/* queen_proxy.refuse_connection(message, hint) returns void; strict. The statement may hold a password, so it is not logged. */
SQL_FUNCTION(queen_cluster_refuse_connection)
{
	ereport(ERROR,
			(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg_internal("%s", text_to_cstring(PG_GETARG_TEXT_PP(0))),
			 errhint("%s", text_to_cstring(PG_GETARG_TEXT_PP(1))), errhidestmt(true), errhidecontext(true)));
	pg_unreachable();
}

} // namespace queen::cluster
