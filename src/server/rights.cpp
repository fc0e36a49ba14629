/*
 * rights.cpp: rights on individual queues. See rights.h.
 *
 * A role is limited if it has USAGE on the type queen.queue_grant, or a row in queen.queue_grants. Either is enough,
 * because a restore may omit one and must not widen any rights. Each change of the rows grants USAGE again, which
 * invalidates the cache here.
 *
 * Raises, except in the callback. Locks: AccessShareLock on queen.queue_grants. Runs in backends.
 */
#include "server/rights.h"

#include "server/containers.h"
#include "server/index_scan.h"

namespace queen
{

namespace
{

/* Columns of queen.queue_grants, from 0. */
enum GrantColumn : int
{
	col_role,
	col_role_id,
	col_written_in,
	col_right_of,
	col_queue,
	col_is_prefix,
	col_consumer_group,
};

struct Grant
{
	Oid role;
	Right right;
	char *function; /* the only function that it covers, or null */
	bool is_prefix;
	Name queue;
	Name group; /* empty: all */
};

/* May a role call a function by a right that is not limited? */
struct Call
{
	Oid function;
	bool unlimited;
};

/* What is known of a role. */
struct RoleRights
{
	static constexpr int most_calls = 16;
	Oid role;						  /* the key */
	LocalArray<const Grant *> grants; /* its own and inherited ones */
	Call calls[most_calls];			  /* a direct-mapped cache */
};

/* Incremented when a role, a membership or a privilege changes. */
constinit uint64 changes = 1;

/* The cache, allocated in `memory`. It is valid while known_at equals changes. */
constinit MemoryContext memory = nullptr;
constinit uint64 known_at = 0;
constinit LocalArray<Oid> limited = {}; /* roles, sorted, with duplicates */
constinit LocalArray<Grant> grants = {};
constinit LocalHash<RoleRights, Oid> roles = {};

Name
cached_name(Datum value)
{
	return name_from_cstring(MemoryContextStrdup(memory, TextDatumGetCString(value)));
}

/* The role of a row; invalid if it was dropped. */
Oid
role_of(TupleTableSlot *slot, Oid type)
{
	const Oid role = DatumGetObjectId(slot->tts_values[col_role_id]);

	if (DatumGetObjectId(slot->tts_values[col_written_in]) != type)
		return get_role_oid(TextDatumGetCString(slot->tts_values[col_role]), true);
	return SearchSysCacheExists1(AUTHOID, ObjectIdGetDatum(role)) ? role : InvalidOid;
}

void
read_grant(TupleTableSlot *slot, Oid role, Grant *grant)
{
	const Name right = cached_name(slot->tts_values[col_right_of]);

	grant->role = role;
	grant->right = Right::admin;
	if (strcmp(right.data, "producer") == 0)
		grant->right = Right::producer;
	else if (strcmp(right.data, "consumer") == 0)
		grant->right = Right::consumer;
	else if (strcmp(right.data, "admin") != 0)
		grant->function = (char *) right.data;
	grant->is_prefix = DatumGetBool(slot->tts_values[col_is_prefix]);
	grant->queue = cached_name(slot->tts_values[col_queue]);
	grant->group = cached_name(slot->tts_values[col_consumer_group]);
}

void
read_grants(Oid schema, Oid type)
{
	Relation table = try_table_open(get_relname_relid("queue_grants", schema), AccessShareLock);
	TupleTableSlot *slot;
	TableScanDesc scan;
	Snapshot snapshot;

	/* the extension was dropped meanwhile: the caller will find out */
	if (table == nullptr)
		return;
	slot = table_slot_create(table, nullptr);
	snapshot = register_latest_snapshot();
	scan = table_beginscan(table, snapshot, 0, nullptr, SO_NONE);
	while (table_scan_getnextslot(scan, ForwardScanDirection, slot))
	{
		Oid role;

		slot_getallattrs(slot);
		role = role_of(slot, type);
		if (!OidIsValid(role))
			continue;
		read_grant(slot, role, grants.append({}));
		limited.append(role);
	}
	table_endscan(scan);
	UnregisterSnapshot(snapshot);
	ExecDropSingleTupleTableSlot(slot);
	table_close(table, AccessShareLock);
}

/* Roles with USAGE on the type are limited, except its owner. */
void
read_grantees(HeapTuple type)
{
	bool is_null;
	Datum value = SysCacheGetAttr(TYPENAMENSP, type, Anum_pg_type_typacl, &is_null);
	const Acl *acl = is_null ? nullptr : DatumGetAclP(value);

	for (int i = 0; acl != nullptr && i < ACL_NUM(acl); i++)
	{
		const Oid grantee = ACL_DAT(acl)[i].ai_grantee;

		if (grantee != ((Form_pg_type) GETSTRUCT(type))->typowner && grantee != ACL_ID_PUBLIC)
			limited.append(grantee);
	}
}

void
read_limited()
{
	const Oid schema = get_namespace_oid("queen", true);
	HeapTuple type = OidIsValid(schema)
						 ? SearchSysCache2(TYPENAMENSP, CStringGetDatum("queue_grant"), ObjectIdGetDatum(schema))
						 : nullptr;

	if (!HeapTupleIsValid(type))
		return; /* version 1.0 has none */
	limited.reserve(8, memory);
	grants.reserve(8, memory);
	read_grants(schema, ((Form_pg_type) GETSTRUCT(type))->oid);
	read_grantees(type);
	ReleaseSysCache(type);
	qsort(limited.items, (size_t) limited.count, sizeof(Oid), oid_cmp);
}

bool
is_limited(Oid role)
{
	return bsearch(&role, limited.items, (size_t) limited.count, sizeof(Oid), oid_cmp) != nullptr;
}

/* Also reloads the cache if it is stale. */
bool
any_role_is_limited()
{
	const uint64 now = changes;

	if (known_at == now)
		return limited.count > 0;
	known_at = 0;
	if (memory == nullptr)
		memory = AllocSetContextCreate(TopMemoryContext, "queen rights", ALLOCSET_SMALL_SIZES);
	MemoryContextReset(memory);
	limited = {};
	grants = {};
	roles = {};
	read_limited();
	known_at = now;
	return limited.count > 0;
}

/* The rights of the current role. Call any_role_is_limited() first. */
RoleRights *
current_rights()
{
	const Oid role = GetUserId();
	RoleRights *rights = roles.find(role);
	LocalArray<const Grant *> held = {};

	if (rights != nullptr)
		return rights;
	if (roles.table == nullptr)
		roles.create("queen rights", memory);
	held.reserve(8, memory);
	for (const Grant &grant : grants)
		if (has_privs_of_role(role, grant.role))
			held.append(&grant);
	/* enter it last, so that an error leaves no incomplete entry */
	rights = roles.enter(role);
	rights->grants = held;
	return rights;
}

/* Does the role have EXECUTE on the function through a role that is not limited? */
bool
is_unlimited(Oid role, Oid function)
{
	HeapTuple routine = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	bool result;
	bool is_null;
	Datum value;

	if (!HeapTupleIsValid(routine))
		return true;
	result = has_privs_of_role(role, ((Form_pg_proc) GETSTRUCT(routine))->proowner);
	value = SysCacheGetAttr(PROCOID, routine, Anum_pg_proc_proacl, &is_null);
	if (is_null)
		result = true;
	else
	{
		const Acl *acl = DatumGetAclP(value);
		const AclItem *items = ACL_DAT(acl);

		for (int i = 0; !result && i < ACL_NUM(acl); i++)
			result = (items[i].ai_privs & ACL_EXECUTE) != 0 &&
					 (items[i].ai_grantee == ACL_ID_PUBLIC ||
					  (!is_limited(items[i].ai_grantee) && has_privs_of_role(role, items[i].ai_grantee)));
	}
	ReleaseSysCache(routine);
	return result;
}

bool
may_call_unlimited(RoleRights *rights, FunctionCallInfo fcinfo)
{
	const Oid function = fcinfo->flinfo->fn_oid;
	Call *call = &rights->calls[function % RoleRights::most_calls];

	if (call->function != function)
		*call = {function, is_unlimited(rights->role, function)};
	return call->unlimited;
}

bool
covers(const Grant *grant, Oid function, Right right, Name queue, const Name *group)
{
	if (grant->function != nullptr ? strcmp(grant->function, get_func_name(function)) != 0
								   : grant->right != right && grant->right != Right::admin)
		return false;
	if (grant->is_prefix ? queue.size < grant->queue.size : queue.size != grant->queue.size)
		return false;
	if (memcmp(queue.data, grant->queue.data, (size_t) grant->queue.size) != 0)
		return false;
	return group == nullptr || grant->group.size == 0 ||
		   (group->size == grant->group.size && memcmp(group->data, grant->group.data, (size_t) group->size) == 0);
}

bool
may_use(FunctionCallInfo fcinfo, Right right, Name queue, const Name *group)
{
	RoleRights *rights;

	if (!any_role_is_limited())
		return true;
	rights = current_rights();
	for (const Grant *grant : rights->grants)
		if (covers(grant, fcinfo->flinfo->fn_oid, right, queue, group))
			return true;
	return may_call_unlimited(rights, fcinfo);
}

} // namespace

extern "C"
{
/* Never raises. */
static void
queen_rights_callback(Datum arg, SysCacheIdentifier cache, uint32 hash)
{
	changes++;
}
}

void
rights_init()
{
	for (SysCacheIdentifier cache : {TYPEOID, PROCOID, AUTHOID, AUTHMEMROLEMEM})
		CacheRegisterSyscacheCallback(cache, queen_rights_callback, (Datum) 0);
}

Name
queue_argument(FunctionCallInfo fcinfo, Right right, const Name *group)
{
	const Name queue = name_argument(fcinfo, 0, "queue");

	if (may_use(fcinfo, right, queue, group))
		return queue;
	if (group != nullptr && may_use(fcinfo, right, queue, nullptr))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied for consumer group \"%s\" of queue \"%s\"", name_to_cstring(*group),
							   name_to_cstring(queue))));
	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("permission denied for queue \"%s\"", name_to_cstring(queue))));
	pg_unreachable();
}

bool
may_use_queue(FunctionCallInfo fcinfo, Right right, Name queue)
{
	return may_use(fcinfo, right, queue, nullptr);
}

void
check_all_queues(FunctionCallInfo fcinfo, Right right, const Name *group)
{
	if (!may_use(fcinfo, right, {"", 0}, group))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("permission denied for other queues"),
						errhint("Name the queue.")));
}

} // namespace queen
