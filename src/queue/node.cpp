/*
 * node.cpp: which buckets this database owns, and the hints that it sends to proxies. See node.h.
 *
 * The tables belong to the extension queen_cluster, which also declares the SQL functions here, except queen.bucket.
 * Raises. Locks: RowShareLock on queen_node.membership, to the end of the transaction; nobody takes a conflicting one,
 * but a move waits for its holders. Runs in backends and workers.
 */
#include "queue/node.h"

#include "core/bucket.h"
#include "queue/queues.h"
#include "server/calls/result_rows.h"
#include "server/calls/uuids.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "wakeup/notify_queue.h"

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
	int64 least_epoch; /* that the cluster has seen of this node */
	BucketState buckets[core::bucket_count];
};

constinit Node node = {};
constinit uint64 invalidations = 1;
constinit uint64 read_at = 0; /* the value of invalidations for which node is valid */

constinit bool hinted[core::hint_channels] = {};
constinit bool any_hinted = false;

/* The queue that this transaction has named last in queen_cluster.routed. */
constinit char routed_queue[max_name_bytes] = {};
constinit int routed_size = 0;
constinit int64 routed_epoch = 0;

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
read_membership(std::span<const Datum> values)
{
	constexpr size_t col_least_epoch = 5; /* an old queen_cluster lacks it until its own update */

	node.is_member = true;
	node.number = DatumGetInt32(values[0]);
	node.epoch = DatumGetInt64(values[1]);
	node.least_epoch = values.size() > col_least_epoch ? DatumGetInt64(values[col_least_epoch]) : 0;
}

void
read_bucket(std::span<const Datum> values)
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
read_table(Oid oid, Snapshot snapshot, void (*read_row)(std::span<const Datum> values))
{
	Relation table = try_table_open(oid, AccessShareLock);

	/* the extension was dropped meanwhile; the invalidation makes is_node read again */
	if (table == nullptr)
		return;
	relation_each(table, snapshot, [&](TupleTableSlot *slot) {
		slot_getallattrs(slot);
		read_row({slot->tts_values, (size_t) slot->tts_nvalid});
	});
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

/* Returns whether this is a node. With holds_buckets, none of them leaves before the transaction ends. */
bool
refresh_node(bool holds_buckets)
{
	for (;;)
	{
		uint64 seen;

		/* a new lock brings the invalidations: a move either waits for this transaction, or is seen by it */
		if (node.is_member && holds_buckets)
			LockRelationOid(node.membership_table, RowShareLock);
		seen = invalidations;
		if (read_at == seen)
			return node.is_member;
		read_node();
		read_at = seen;
	}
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

void
check_epoch(int64 least, int code)
{
	if (node.epoch < least)
		ereport(ERROR,
				(errcode(code), errmsg("node %d is out of date", node.number),
				 errdetail("Another server has replaced it, or it is a copy from before a failover or a rebalance."),
				 errhint("If another server has replaced it, pass that one to queen_cluster.add_node() on each proxy. "
						 "Otherwise call queen_cluster.repair_node(%d), with this connection if it is new.",
						 node.number)));
}

/* Is this the server that the caller takes for that node? Raises code unless so. Returns whether it has joined. */
bool
check_identity(int32 number, int code)
{
	if (RecoveryInProgress())
		ereport(ERROR, (errcode(code), errmsg("node %d is a standby", number),
						errhint("Promote it, or pass the connection of its primary to queen_cluster.add_node().")));

	const bool is_member = refresh_node(false);

	if (is_member && node.number != number)
		ereport(ERROR, (errcode(code), errmsg("the connection of node %d leads to node %d", number, node.number),
						errhint("Correct it with queen_cluster.add_node().")));
	if (setting_node != number)
		ereport(ERROR, (errcode(code), errmsg("queen.node is %d on node %d", setting_node, number),
						errhint("Set queen.node = %d there, and reload the configuration.", number)));
	return is_member;
}

void
raise_no_member(int32 number, int code)
{
	ereport(ERROR, (errcode(code), errmsg("the database of node %d is not part of a cluster", number),
					errhint("Restore it, or correct its connection with queen_cluster.add_node().")));
}

int32
node_argument(FunctionCallInfo fcinfo, int argno)
{
	return (int32) count_argument(fcinfo, argno, "node", 0, PG_UINT8_MAX);
}

} // namespace

/* Never raises. */
static void
queen_node_invalidated(Datum arg, Oid relid)
{
	if (!OidIsValid(relid) || !OidIsValid(node.bucket_table) || relid == node.membership_table ||
		relid == node.bucket_table)
		invalidations++;
}

void
node_init()
{
	CacheRegisterRelcacheCallback(queen_node_invalidated, (Datum) 0);
}

bool
is_node()
{
	return refresh_node(true);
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

	check_epoch(node.least_epoch, errcode_wrong_node);
	if (QueueRow row; state == BucketState::foreign && bucket_of(queue, partition) == bucket_of(queue, queue) &&
					  queue_find(setting_tenant(), queue, &row) && row.kind == QueueKind::work)
		ereport(ERROR,
				(errcode(errcode_wrong_node),
				 errmsg("a job of queue \"%s\" with a key, a dedup_key or a delay does not belong to node %d", row.name,
						node.number),
				 errdetail("Its bucket %d belongs to another node.", bucket_of(queue, partition)),
				 errhint("Use the functions of schema queen_cluster, which find the right node. Children stay on "
						 "the node of their parent, so leave out their keys.")));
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
node_check_current()
{
	if (refresh_node(false))
		check_epoch(node.least_epoch, errcode_wrong_node);
}

bool
node_is_routed(Name queue)
{
	return routed_size == queue.size && memcmp(routed_queue, queue.data, (size_t) routed_size) == 0;
}

void
node_check_may_create(Name queue, const Name *group)
{
	if (!node_is_routed(queue))
		return;
	ereport(ERROR,
			(errcode(errcode_unknown_on_node),
			 group != nullptr ? errmsg("consumer group \"%s\" is not subscribed on all nodes", name_to_cstring(*group))
							  : errmsg("queue \"%s\" does not exist on node %d", name_to_cstring(queue), node.number),
			 errhint("Make this call through a proxy, which creates it on all nodes.")));
}

void
node_check_job(Name queue)
{
	if (node_is_routed(queue) && (node_bucket_state(queue, queue) == BucketState::frozen || node.epoch != routed_epoch))
		ereport(ERROR, (errcode(errcode_wrong_node), errmsg("buckets of node %d are being moved", node.number)));
}

void
node_note_work(const pg_uuid_t *tenant, Name queue)
{
	if (!is_node())
		return;
	node_check_current();
	any_hinted = hinted[hint_channel_of(tenant, queue)] = true;
}

bool
node_hint_is_wanted(Datum queues, bool is_array, bool asks)
{
	const auto of_queue = [asks](Datum queue) {
		const text *name = DatumGetTextPP(queue);

		return notify_hint_is_wanted(
			hint_channel_of(setting_tenant(), {VARDATA_ANY(name), (int) VARSIZE_ANY_EXHDR(name)}), asks);
	};
	bool is_wanted = true;

	if (!is_array)
		return of_queue(queues);

	ArrayIterator each = array_create_iterator(DatumGetArrayTypeP(queues), 0, nullptr);

	for (NullableDatum queue; array_iterate(each, &queue.value, &queue.isnull);)
		is_wanted &= queue.isnull || of_queue(queue.value);
	return is_wanted;
}

static void
end_transaction(bool committed)
{
	routed_size = 0;
	if (!any_hinted)
		return;
	for (int i = 0; committed && i < core::hint_channels; i++)
		if (hinted[i])
			notify_hint(i);
	memset(hinted, 0, sizeof(hinted));
	any_hinted = false;
}

const TransactionParticipant node_participant = {nullptr, nullptr, end_transaction, nullptr, nullptr, nullptr};

/* queen.bucket(queue, partition) returns integer */
SQL_FUNCTION(queen_bucket)
{
	const Name queue = name_argument(fcinfo, 0, "queue");

	PG_RETURN_INT32(bucket_of(queue, name_argument(fcinfo, 1, "partition")));
}

/* queen_proxy.hint_channel(queue) returns integer */
SQL_FUNCTION(queen_node_hint_channel)
{
	PG_RETURN_INT32(hint_channel_of(setting_tenant(), name_argument(fcinfo, 0, "queue")));
}

/* node_hint_is_wanted, for the library queen_cluster. */
SQL_FUNCTION(queen_node_hint_is_wanted)
{
	PG_RETURN_BOOL(PG_ARGISNULL(0) || node_hint_is_wanted(PG_GETARG_DATUM(0), PG_GETARG_BOOL(1), PG_GETARG_BOOL(2)));
}

/* queen_node.hint_counters(OUT sent, OUT coalesced, OUT dropped) */
SQL_FUNCTION(queen_node_count_hints)
{
	const HintCounts counts = notify_hint_counts();

	return make_row(fcinfo, {count_cell(counts.sent), count_cell(counts.coalesced), count_cell(counts.dropped)});
}

/* queen_proxy.tenant(required) returns uuid; strict */
SQL_FUNCTION(queen_node_tenant)
{
	/* called right before PL/Proxy, which must know of a node that the caller has just seen being added */
	AcceptInvalidationMessages();
	/* a routed call may open none of our tables, and must still refuse a newer catalog */
	(void) own_install_id();
	return datumCopy(UUIDPGetDatum(setting_tenant(PG_GETARG_BOOL(0))), false, UUID_LEN);
}

/* queen_node.check_scope(queue, consumer_group, routine) returns void: for the role outside of SECURITY DEFINER. */
SQL_FUNCTION(queen_node_check_scope)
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

/* queen_node.check_identity(node) returns void: begins the calls that a node answers even if it is out of date. */
SQL_FUNCTION(queen_node_check_identity)
{
	(void) check_identity(node_argument(fcinfo, 0), ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE);
	PG_RETURN_VOID();
}

/* queen_cluster.routed(queue, node, epoch) returns text */
SQL_FUNCTION(queen_node_routed)
{
	const Name queue = name_argument(fcinfo, 0, "queue");
	const int32 number = node_argument(fcinfo, 1);

	/* a client may try again within its transaction, and then takes no new lock */
	AcceptInvalidationMessages();
	if (!check_identity(number, errcode_wrong_node))
		raise_no_member(number, errcode_wrong_node);
	check_epoch(Max(node.least_epoch, PG_ARGISNULL(2) ? 0 : PG_GETARG_INT64(2)), errcode_wrong_node);
	if (!PG_ARGISNULL(2) && node.epoch != PG_GETARG_INT64(2))
		ereport(ERROR, (errcode(errcode_wrong_node), errmsg("buckets of node %d have moved", number),
						errhint("Read queen_cluster.bucket_map() again.")));
	memcpy(routed_queue, queue.data, (size_t) queue.size);
	routed_size = queue.size;
	routed_epoch = node.epoch;
	return name_datum(queue);
}

/*
 * queen_node.enter(node, epoch, tenant, traceparent) returns void: begins each call of a proxy. Nulls are not checked.
 * The node must have exactly this epoch, or, if it is negative, at least its absolute value.
 */
SQL_FUNCTION(queen_node_enter)
{
	constexpr int code = ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE;
	const int32 number = node_argument(fcinfo, 0);
	const int64 epoch = PG_ARGISNULL(1) ? 0 : count_argument(fcinfo, 1, "epoch", -PG_INT64_MAX, PG_INT64_MAX);

	if (check_identity(number, code) && is_node())
		check_epoch(Max(node.least_epoch, -epoch), code);
	else if (!PG_ARGISNULL(2))
		raise_no_member(number, code);
	if (!PG_ARGISNULL(1) && epoch >= 0 && (node.any_frozen || node.epoch != epoch))
		ereport(ERROR, (errcode(errcode_wrong_node), errmsg("buckets of node %d are being moved", number)));
	if (!PG_ARGISNULL(2) &&
		(memcmp(PG_GETARG_UUID_P(2), session_tenant(), UUID_LEN) != 0 || OidIsValid(role_without_chosen_tenant())))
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
