/*
 * node.cpp: which buckets this database owns, and the hints that it sends to proxies. See node.h.
 *
 * The tables belong to the extension queen_cluster, which also declares the SQL functions here, except queen.bucket.
 * Raises. Locks: RowShareLock on queen_node.membership, to the end of the transaction; nobody takes a conflicting one,
 * but a move waits for its holders. Runs in backends and workers.
 */
#include "queue/node.h"

#include "core/bucket.h"
#include "hotlist/notify_queue.h"
#include "server/rights.h"
#include "server/settings.h"
#include "server/table_access.h"
#include "server/uuids.h"

namespace queen
{

namespace
{

/* The tables as they were read last. */
struct Node
{
	Oid membership_table;
	Oid bucket_table;
	bool is_member;
	bool any_frozen;
	int32 number;
	int64 epoch;
	BucketState buckets[core::bucket_count];
};

constinit Node node = {};
constinit uint64 invalidations = 1;
constinit uint64 read_at = 0; /* the value of invalidations for which node is valid */

constinit bool hinted[core::hint_channels] = {};
constinit bool any_hinted = false;

core::ByteView
bytes_of(Name name)
{
	return {(const uint8 *) name.data, (Size) name.size};
}

/* A key has the same bucket in all queues, so that one transaction on a node can push it to several. */
int
bucket_of(Name queue, Name partition)
{
	constexpr char unnamed[] = "Default";
	const bool is_unnamed =
		partition.size == sizeof(unnamed) - 1 && memcmp(partition.data, unnamed, sizeof(unnamed) - 1) == 0;

	return core::bucket_of(bytes_of(is_unnamed ? queue : partition));
}

int
hint_channel_of(const pg_uuid_t *tenant, Name queue)
{
	return (core::bucket_of({tenant->data, UUID_LEN}) + core::bucket_of(bytes_of(queue))) % core::hint_channels;
}

void
read_membership(const Datum *values)
{
	node.is_member = true;
	node.number = DatumGetInt32(values[0]);
	node.epoch = DatumGetInt64(values[1]);
}

void
read_bucket(const Datum *values)
{
	const char *name = TextDatumGetCString(values[1]);
	BucketState state = BucketState::frozen;

	if (strcmp(name, "open") == 0)
		state = BucketState::open;
	else if (strcmp(name, "draining") == 0)
		state = BucketState::draining;
	node.buckets[DatumGetUInt32(values[0]) % core::bucket_count] = state;
	node.any_frozen |= state == BucketState::frozen;
}

void
read_table(Oid oid, Snapshot snapshot, void (*read_row)(const Datum *values))
{
	Relation table = try_table_open(oid, AccessShareLock);
	TupleTableSlot *slot;
	TableScanDesc scan;

	/* the extension was dropped meanwhile; the invalidation makes is_node read again */
	if (table == nullptr)
		return;
	slot = table_slot_create(table, nullptr);
	scan = table_beginscan(table, snapshot, 0, nullptr, SO_NONE);
	while (table_scan_getnextslot(scan, ForwardScanDirection, slot))
	{
		slot_getallattrs(slot);
		read_row(slot->tts_values);
	}
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	table_close(table, AccessShareLock);
}

void
read_node()
{
	const Oid schema = get_namespace_oid("queen_node", true);
	Snapshot snapshot;

	node = {};
	/* without the extension, anybody may have created a schema of that name */
	if (!OidIsValid(schema) || !OidIsValid(get_extension_oid("queen_cluster", true)))
		return;
	node.membership_table = get_relname_relid("membership", schema);
	node.bucket_table = get_relname_relid("buckets", schema);
	snapshot = register_latest_snapshot();
	read_table(node.membership_table, snapshot, read_membership);
	read_table(node.bucket_table, snapshot, read_bucket);
	UnregisterSnapshot(snapshot);
}

/* Check the grants for a call's queue and consumer group, as if it were a call of another function. */
void
check_scope_as(FunctionCallInfo fcinfo, Oid function)
{
	Name group = name_argument(fcinfo, 1, "consumer_group");
	FmgrInfo info = {};
	auto *call = (FunctionCallInfo) palloc0(SizeForFunctionCallInfo(1));

	info.fn_oid = function;
	InitFunctionCallInfoData(*call, &info, 1, InvalidOid, nullptr, nullptr);
	call->args[0] = fcinfo->args[0];
	(void) queue_argument(call, Right::consumer, &group);
}

/* SET LOCAL, with the rights of the current role. */
void
set_local(const char *name, const char *value)
{
	(void) set_config_option(name, value, superuser() ? PGC_SUSET : PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true,
							 0, false);
}

} // namespace

extern "C"
{
/* Never raises. */
static void
queen_node_invalidated(Datum arg, Oid relid)
{
	if (!OidIsValid(relid) || !OidIsValid(node.bucket_table) || relid == node.membership_table ||
		relid == node.bucket_table)
		invalidations++;
}
}

void
node_init()
{
	CacheRegisterRelcacheCallback(queen_node_invalidated, (Datum) 0);
}

bool
is_node()
{
	for (;;)
	{
		uint64 seen;

		/* a new lock brings the invalidations: a move either waits for this transaction, or is seen by it */
		if (node.is_member)
			LockRelationOid(node.membership_table, RowShareLock);
		seen = invalidations;
		if (read_at == seen)
			return node.is_member;
		read_node();
		read_at = seen;
	}
}

BucketState
node_bucket_state(Name queue, Name partition)
{
	return is_node() ? node.buckets[bucket_of(queue, partition)] : BucketState::open;
}

void
node_check_bucket(Name queue, Name partition)
{
	const BucketState state = node_bucket_state(queue, partition);

	if (state == BucketState::foreign || state == BucketState::frozen)
		ereport(ERROR, (errcode(errcode_wrong_node),
						errmsg("partition \"%s\" of queue \"%s\" does not belong to node %d",
							   name_to_cstring(partition), name_to_cstring(queue), node.number),
						errdetail(state == BucketState::frozen ? "Its bucket %d is being moved to another node."
															   : "Its bucket %d belongs to another node.",
								  bucket_of(queue, partition)),
						errhint("Use the functions of schema queen_cluster, which find the right node.")));
}

void
node_note_work(const pg_uuid_t *tenant, Name queue)
{
	if (is_node())
		any_hinted = hinted[hint_channel_of(tenant, queue)] = true;
}

static void
send_hints(bool committed)
{
	if (!any_hinted)
		return;
	for (int i = 0; committed && i < core::hint_channels; i++)
		if (hinted[i])
			notify_flag(core::first_hint_channel + (uint64) i);
	memset(hinted, 0, sizeof(hinted));
	any_hinted = false;
}

const TransactionParticipant node_participant = {nullptr, nullptr, send_hints, nullptr, nullptr, nullptr};

QUEEN_FUNCTION(queen_bucket)
QUEEN_FUNCTION(queen_node_hint_channel)
QUEEN_FUNCTION(queen_node_tenant)
QUEEN_FUNCTION(queen_node_check_scope)
QUEEN_FUNCTION(queen_node_enter)

/* queen.bucket(queue, partition) returns integer */
Datum
queen_bucket(PG_FUNCTION_ARGS)
{
	const Name queue = name_argument(fcinfo, 0, "queue");

	PG_RETURN_INT32(bucket_of(queue, name_argument(fcinfo, 1, "partition")));
}

/* queen_proxy.hint_channel(queue) returns integer */
Datum
queen_node_hint_channel(PG_FUNCTION_ARGS)
{
	PG_RETURN_INT32(hint_channel_of(setting_tenant(), name_argument(fcinfo, 0, "queue")));
}

/* queen_proxy.tenant(required) returns uuid; strict */
Datum
queen_node_tenant(PG_FUNCTION_ARGS)
{
	/* called right before PL/Proxy, which must know of a node that the caller has just seen being added */
	AcceptInvalidationMessages();
	/* a routed call may open none of our tables, and must still refuse a newer catalog */
	(void) own_install_id();
	return datumCopy(UUIDPGetDatum(setting_tenant(PG_GETARG_BOOL(0))), false, UUID_LEN);
}

/* queen_node.check_scope(queue, consumer_group, routine) returns void: for the role outside of SECURITY DEFINER. */
Datum
queen_node_check_scope(PG_FUNCTION_ARGS)
{
	Oid definer;
	int context;

	/* after an error, the abort restores the user */
	GetUserIdAndSecContext(&definer, &context);
	SetUserIdAndSecContext(GetOuterUserId(), context | SECURITY_LOCAL_USERID_CHANGE);
	check_scope_as(fcinfo, PG_GETARG_OID(2));
	SetUserIdAndSecContext(definer, context);
	PG_RETURN_VOID();
}

/* queen_node.enter(node, epoch, tenant, traceparent) returns void: begins each call of a proxy. Nulls are not checked. */
Datum
queen_node_enter(PG_FUNCTION_ARGS)
{
	const int32 number = (int32) count_argument(fcinfo, 0, "node", 0, PG_UINT8_MAX);
	const bool is_member = is_node();

	if (is_member && node.number != number)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("the connection of node %d leads to node %d", number, node.number),
						errhint("Correct it with queen_cluster.add_node().")));
	if (setting_node != number)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("queen.node is %d on node %d", setting_node, number),
						errhint("Set queen.node = %d there, and reload the configuration.", number)));
	if (!PG_ARGISNULL(2) && !is_member)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("the database of node %d is not part of a cluster", number),
						errhint("Restore it, or correct its connection with queen_cluster.add_node().")));
	if (!PG_ARGISNULL(1) && (node.any_frozen || node.epoch != PG_GETARG_INT64(1)))
		ereport(ERROR, (errcode(errcode_wrong_node), errmsg("buckets of node %d are being moved", number)));
	if (!PG_ARGISNULL(2) && memcmp(PG_GETARG_UUID_P(2), session_tenant(), UUID_LEN) != 0)
		set_local("queen.tenant", uuid_text(PG_GETARG_UUID_P(2)));
	if (!PG_ARGISNULL(3))
	{
		char *traceparent = text_to_cstring(PG_GETARG_TEXT_PP(3));
		char *tracestate = strchr(traceparent, '\n'); /* a second line, if there is one */

		if (tracestate != nullptr)
		{
			*tracestate++ = '\0';
			set_local("queen.tracestate", tracestate);
		}
		set_local("queen.traceparent", traceparent);
	}
	PG_RETURN_VOID();
}

} // namespace queen
