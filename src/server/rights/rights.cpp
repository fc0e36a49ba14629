/*
 * rights.cpp: rights on individual queues. See rights.h.
 *
 * EXECUTE reaches a role through one or more grantees. Through one that is not limited, it holds for all queues;
 * through a limited one, for those of that grantee's grants. The server checks EXECUTE only when a statement begins, so
 * it is checked here again: a role must not outlive its limits.
 *
 * Raises, except in the callback. Locks: those of stored_grants.cpp. Runs in backends.
 */
#include "server/rights/rights.h"

#include "server/calls/call_site.h"
#include "server/rights/stored_grants.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* They name no group, and serve every group of a log queue. Other such functions are those of work queues. */
constexpr const char *functions_of_any_group[] = {"peek", "list_messages", "follow", "list_partitions",
												  "notify_channel"};

/* A view's function that PUBLIC may call, and the released one, without arguments, whose privileges decide in its place. */
constexpr const char *successors[][2] = {{"stat_queue_states", "stat_queues"}, {"stat_group_states", "stat_groups"}};

constexpr const char *right_names[] = {"producer", "consumer", "admin"};

struct CallKey
{
	Oid role;
	Oid function;
};

/* What a role may do with a function. */
struct Call
{
	CallKey key;
	bool all_queues;
	bool all_statistics;
	bool serves_any_group;
	bool is_granted;
	const char *lacks; /* of a successor: the released function, if the role may not call that */
	LocalArray<StoredGrant> grants;
};

/* The parsed grants of a limited role. */
struct Grantee
{
	Oid role;
	LocalArray<StoredGrant> grants;
};

/* Incremented when a role, a membership, a privilege or the owner of a database changes. */
constinit uint64 changes = 1;

/* The cache, allocated in `memory`. It is valid while known_at equals changes. */
constinit MemoryContext memory = nullptr;
constinit uint64 known_at = 0;
constinit StoredGrants stored = {};
constinit LocalHash<Grantee, Oid> grantees = {};
constinit LocalHash<Call, CallKey> calls = {};
constinit Call *last_call = nullptr;

/* Has any role been limited to some queues since this session began? */
constinit bool knows_limits = false;

void
refresh_cache()
{
	const uint64 now = changes;
	MemoryContext previous;

	if (known_at == now)
		return;
	known_at = 0;
	if (memory == nullptr)
		memory = AllocSetContextCreate(TopMemoryContext, "queen rights", ALLOCSET_DEFAULT_SIZES);
	MemoryContextReset(memory);
	last_call = nullptr;
	previous = MemoryContextSwitchTo(memory);
	grantees.create("queen grantees");
	calls.create("queen calls");
	stored = stored_grants_read();
	knows_limits |= stored.limited.sorted.count > 0;
	MemoryContextSwitchTo(previous);
	known_at = now;
}

const LocalArray<StoredGrant> &
grants_of(Oid role)
{
	Grantee *grantee = grantees.find(role);
	LocalArray<StoredGrant> grants = {};

	if (grantee != nullptr)
		return grantee->grants;

	MemoryContext previous = MemoryContextSwitchTo(memory);

	for (const GrantList &list : stored.lists)
		if (list.role == role)
			grant_list_parse(list, &grants);
	for (const StoredGrant &row : stored.rows)
		if (row.role == role)
			grants.append(row);
	MemoryContextSwitchTo(previous);
	/* enter it last, so that an error leaves no incomplete entry */
	grantee = grantees.enter(role);
	grantee->grants = grants;
	return grantee->grants;
}

void
add_grantee(Call *call, Oid grantee, const char *function, Right right)
{
	call->is_granted = true;
	call->all_statistics |= !stored.own_statistics.has(grantee);
	if (!stored.limited.has(grantee))
	{
		call->all_queues = true;
		return;
	}
	for (const StoredGrant &grant : grants_of(grantee))
		for (const char *name : {right_names[(int) right], right_names[(int) Right::admin], function})
			if (strcmp(grant.right_of, name) == 0)
			{
				call->grants.append(grant);
				break;
			}
}

Call
read_call(CallKey key, Right right)
{
	HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(key.function));
	Call call = {key};

	/* the extension was dropped meanwhile: the caller will find out */
	if (!HeapTupleIsValid(row))
		return {key, true, true, false, true};

	const Form_pg_proc routine = (Form_pg_proc) GETSTRUCT(row);
	bool is_null;
	const Datum value = SysCacheGetAttr(PROCOID, row, Anum_pg_proc_proacl, &is_null);

	for (const auto &[successor, released] : successors)
		if (strcmp(successor, NameStr(routine->proname)) == 0)
		{
			const Oid function =
				GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, CStringGetDatum(released),
								PointerGetDatum(buildoidvector(nullptr, 0)), ObjectIdGetDatum(routine->pronamespace));

			ReleaseSysCache(row);
			if (OidIsValid(function))
				call = read_call({key.role, function}, right);
			call.key = key;
			call.lacks = call.is_granted ? nullptr : released;
			return call;
		}
	for (const char *name : functions_of_any_group)
		call.serves_any_group |= strcmp(name, NameStr(routine->proname)) == 0;
	if (is_null || has_privs_of_role(key.role, routine->proowner))
		call.is_granted = call.all_queues = call.all_statistics = true;
	else
	{
		const Acl *acl = DatumGetAclP(value);

		for (const AclItem &item : std::span(ACL_DAT(acl), (size_t) ACL_NUM(acl)))
			if ((item.ai_privs & ACL_EXECUTE) != 0 &&
				(item.ai_grantee == ACL_ID_PUBLIC || has_privs_of_role(key.role, item.ai_grantee)))
				add_grantee(&call, item.ai_grantee, NameStr(routine->proname), right);
	}
	ReleaseSysCache(row);
	/* the server has checked EXECUTE, perhaps for another role that opened a cursor */
	call.all_queues |= !knows_limits;
	return call;
}

/* What the current role may do with the function, which always needs the same right. Valid until the next call. */
const Call *
current_call(FunctionCallInfo fcinfo, Right right)
{
	const CallKey key = {GetUserId(), fcinfo->flinfo->fn_oid};

	refresh_cache();
	if (last_call == nullptr || last_call->key.role != key.role || last_call->key.function != key.function)
		last_call = calls.find(key);
	if (last_call == nullptr)
	{
		MemoryContext previous = MemoryContextSwitchTo(memory);
		const Call call = read_call(key, right);

		MemoryContextSwitchTo(previous);
		last_call = calls.enter(key);
		*last_call = call;
	}
	return last_call;
}

bool
begins_with(Name name, Name prefix)
{
	return name.size >= prefix.size && memcmp(name.data, prefix.data, (size_t) prefix.size) == 0;
}

bool
covers_queue(const StoredGrant &grant, Name queue)
{
	return (grant.is_prefix || queue.size == grant.queue.size) && begins_with(queue, grant.queue);
}

bool
covers(const Call *call, Name queue, const Name *group)
{
	if (call->all_queues)
		return true;
	for (const StoredGrant &grant : call->grants)
		if (covers_queue(grant, queue) &&
			(grant.group.size == 0 ||
			 (group == nullptr ? call->serves_any_group
							   : group->size == grant.group.size && begins_with(*group, grant.group))))
			return true;
	return false;
}

constexpr const char *group_detail = "A grant for a consumer group does not cover work queues.";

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
	/* the owner of the database is a member of pg_database_owner */
	for (SysCacheIdentifier cache : {TYPEOID, PROCOID, AUTHOID, AUTHMEMROLEMEM, DATABASEOID})
		CacheRegisterSyscacheCallback(cache, queen_rights_callback, (Datum) 0);
}

Name
queue_argument(FunctionCallInfo fcinfo, Right right, const Name *group)
{
	const Name queue = name_argument(fcinfo, 0, "queue");

	check_queue_right(fcinfo, right, queue, group);
	return queue;
}

void
check_queue_right(FunctionCallInfo fcinfo, Right right, Name queue, const Name *group)
{
	const Call *call = current_call(fcinfo, right);
	bool as_other_group = false;

	if (covers(call, queue, group))
		return;
	for (const StoredGrant &grant : call->grants)
		as_other_group |= covers_queue(grant, queue);
	if (as_other_group && group != nullptr)
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied for consumer group \"%s\" of queue \"%s\"", name_to_cstring(*group),
							   name_to_cstring(queue))));
	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("permission denied for queue \"%s\"", name_to_cstring(queue)),
					as_other_group ? errdetail("%s", group_detail) : 0));
}

bool
may_use_queue(FunctionCallInfo fcinfo, Right right, Name queue, const Name *group)
{
	return covers(current_call(fcinfo, right), queue, group);
}

bool
may_use_all_queues(FunctionCallInfo fcinfo, Right right)
{
	return may_use_queue(fcinfo, right, {"", 0});
}

Oid
grantee_for(const char *function, Right right, Name queue)
{
	const Oid role = GetUserId();
	const Datum id = DirectFunctionCall1(regprocin, CStringGetDatum(psprintf("queen.%s", function)));
	Oid found = InvalidOid;
	bool is_null;

	refresh_cache();

	HeapTuple row = SearchSysCache1(PROCOID, id);

	if (!HeapTupleIsValid(row))
		return InvalidOid;

	const Datum value = SysCacheGetAttr(PROCOID, row, Anum_pg_proc_proacl, &is_null);

	if (is_null || has_privs_of_role(role, ((Form_pg_proc) GETSTRUCT(row))->proowner))
		found = role;
	else
	{
		const Acl *acl = DatumGetAclP(value);

		for (const AclItem &item : std::span(ACL_DAT(acl), (size_t) ACL_NUM(acl)))
		{
			const Oid grantee = item.ai_grantee == ACL_ID_PUBLIC ? role : item.ai_grantee;
			Call call = {};

			if ((item.ai_privs & ACL_EXECUTE) == 0 || !has_privs_of_role(role, grantee))
				continue;
			add_grantee(&call, item.ai_grantee, function, right);
			if (covers(&call, queue, nullptr) && (!OidIsValid(found) || grantee == role))
				found = grantee;
		}
	}
	ReleaseSysCache(row);
	return found;
}

void
check_all_queues(FunctionCallInfo fcinfo, Right right, const Name *group)
{
	if (!covers(current_call(fcinfo, right), {"", 0}, group))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("permission denied for other queues"),
						errhint("Name the queue.")));
}

void
check_receipt_right(FunctionCallInfo fcinfo)
{
	const Call *call = current_call(fcinfo, Right::consumer);

	/* without any grant, the function was granted by hand */
	if (call->all_queues || call->grants.count == 0)
		return;
	for (const StoredGrant &grant : call->grants)
		if (grant.group.size == 0)
			return;
	raise_work_queue_denied();
}

void
raise_work_queue_denied()
{
	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("permission denied for work queues"),
					errdetail("%s", group_detail)));
	pg_unreachable();
}

void
check_released_right(FunctionCallInfo fcinfo)
{
	if (const char *released = current_call(fcinfo, Right::admin)->lacks)
		aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_FUNCTION, released);
}

bool
sees_all_statistics(FunctionCallInfo fcinfo)
{
	return current_call(fcinfo, Right::admin)->all_statistics;
}

const pg_uuid_t *
statistics_tenant_argument(FunctionCallInfo fcinfo, int argno)
{
	const pg_uuid_t *tenant = has_filter(fcinfo, argno, "tenant") ? PG_GETARG_UUID_P(argno) : nullptr;

	if (sees_all_statistics(fcinfo))
		return tenant;
	if (tenant != nullptr && memcmp(tenant, setting_tenant(), UUID_LEN) != 0)
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("permission denied for other tenants"),
						errhint("Leave out the argument tenant.")));
	return setting_tenant();
}

Datum
keep_visible_statistics(FunctionCallInfo fcinfo)
{
	ReturnSetInfo *result = (ReturnSetInfo *) fcinfo->resultinfo;
	Tuplestorestate *all = result->setResult;

	if (sees_all_statistics(fcinfo))
		return (Datum) 0;

	const pg_uuid_t *tenant = setting_tenant();
	TupleTableSlot *slot = MakeSingleTupleTableSlot(result->setDesc, &TTSOpsMinimalTuple);

	Assert(TupleDescAttr(result->setDesc, 0)->atttypid == UUIDOID);
	Assert(TupleDescAttr(result->setDesc, 1)->atttypid == TEXTOID);
	InitMaterializedSRF(fcinfo, 0);
	while (tuplestore_gettupleslot(all, true, false, slot))
	{
		CHECK_FOR_INTERRUPTS();
		slot_getsomeattrs(slot, 2);
		if (slot->tts_isnull[0] || slot->tts_isnull[1] ||
			memcmp(DatumGetUUIDP(slot->tts_values[0]), tenant, UUID_LEN) != 0)
			continue;
		if (may_use_queue(fcinfo, Right::admin, name_from_cstring(TextDatumGetCString(slot->tts_values[1]))))
			tuplestore_puttupleslot(result->setResult, slot);
	}
	ExecDropSingleTupleTableSlot(slot);
	tuplestore_end(all);
	return (Datum) 0;
}

} // namespace queen
