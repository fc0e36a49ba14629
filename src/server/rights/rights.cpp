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

#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/calls/sql_call.h"
#include "server/rights/stored_grants.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* They name no group, and serve every group of a log queue; from list_groups on, they show it only its own rows. Other such functions are those of work queues. */
constexpr const char *functions_of_any_group[] = {
	"peek",		   "list_messages", "follow",	   "list_partitions", "notify_channel",
	"list_groups", "list_blocked",	"search_dead", "list_dead_causes"};

/* In version 1.4, PUBLIC may call the first of a pair, and the privileges of the second decide in its place. */
constexpr const char *successors[][2] = {{"stat_queue_states", "stat_queues"}, {"stat_group_states", "stat_groups"}};

constexpr const char *right_names[] = {"producer", "consumer", "admin"};

/* The right of a reader overlaps the others. None of these may write, take a message, or lock more than a table. */
constexpr const char *functions_of_readers[] = {
	"count_jobs", "count_timers", "describe_queues", "export_queue", "find", "follow", "get_job", "lag",
	"list_cron_rules", "list_cron_runs", "list_dead_causes", "list_groups", "list_job_causes", "list_jobs",
	"list_key_limits", "list_messages", "list_options", "list_partitions", "list_steps", "list_timers", "next_timer",
	"peek", "peek_timer", "search_dead", "wait_job",
	/* those of queen_internal.change_statistics_right() */
	"demand", "list_blocked", "list_limit_stats", "list_problems", "list_queue_stats", "stat_app_workers",
	"stat_blocked", "stat_consumers", "stat_demand", "stat_group_states", "stat_handlers", "stat_history",
	"stat_job_types", "stat_limits", "stat_problems", "stat_queue_states", "sum_queue_stats", "throughput"};

/* They are not about single queues, and an admin of some queues lacks them. */
constexpr const char *functions_of_no_queue[] = {"list_rights", "maintain", "status"};

/* queen.grant_handlers() gives these. They open no queue and no statistics: the role's other rights decide. */
constexpr const char *functions_of_handlers[] = {"declare_handler", "drop_handler", "run_handlers", "stat_handlers"};

/* A row of queen.list_rights(). */
struct Routine
{
	const char *name;
	const char *right_of;
	Oid function;
	bool is_of_readers;
	bool is_of_admins; /* even of those of some queues */
};

struct CallKey
{
	Oid role;
	Oid function;
	int32
		asked_as; /* 0, or 1 + the Right as which other code asks about the function, which must not affect its calls */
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
	bool shows_own_rows; /* by their column role_name, whatever their queue */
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
constinit StoredGrants cached_grants = {};
constinit LocalHash<Grantee, Oid> grantees = {};
constinit LocalHash<Call, CallKey> calls = {};
constinit Call *last_call = nullptr;
constinit LocalArray<Routine> routines = {}; /* empty until queen.has_right() needs them */

/* Has any role been limited to some queues since this session began? */
constinit bool knows_limits = false;

bool
is_among(std::span<const char *const> names, std::string_view name)
{
	return std::find(names.begin(), names.end(), name) != names.end();
}

/* In the catalog of 1.4, this includes the functions that decide for a reader's views. */
bool
is_of_readers(std::string_view function)
{
	return is_among(functions_of_readers, function) ||
		   std::ranges::any_of(successors, [&](const auto &pair) { return function == pair[1]; });
}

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
	routines = {};
	previous = MemoryContextSwitchTo(memory);
	grantees.create("queen grantees");
	calls.create("queen calls");
	cached_grants = stored_grants_read();
	knows_limits |= cached_grants.limited.sorted.count > 0;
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

	for (const GrantList &list : cached_grants.lists)
		if (list.role == role)
			grant_list_parse(list, &grants);
	for (const StoredGrant &row : cached_grants.rows)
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
	if (is_among(functions_of_handlers, function))
		return;
	call->all_statistics |= !cached_grants.own_statistics.has(grantee);
	if (!cached_grants.limited.has(grantee))
	{
		call->all_queues = true;
		return;
	}

	const char *names[] = {right_names[(int) right], right_names[(int) Right::admin], function};

	for (const StoredGrant &grant : grants_of(grantee))
		if (is_among(names, grant.right_of) || (strcmp(grant.right_of, "reader") == 0 && is_of_readers(function)))
			call->grants.append(grant);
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
	const auto call_of = [&](const char *name) {
		const Oid function = find_own_function(name);

		return OidIsValid(function) ? read_call({key.role, function}, right) : Call{};
	};

	for (const auto &[successor, released] : successors)
		if (strcmp(successor, NameStr(routine->proname)) == 0 && OidIsValid(find_own_function(released)))
		{
			call = call_of(released);
			ReleaseSysCache(row);
			call.key = key;
			call.lacks = call.is_granted ? nullptr : released;
			return call;
		}
	call.serves_any_group = is_among(functions_of_any_group, NameStr(routine->proname));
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
	/* the server has checked EXECUTE, perhaps for another role that opened a cursor */
	call.all_queues |= !knows_limits;
	if (strcmp(NameStr(routine->proname), "stat_handlers") == 0)
	{
		const Call of_queues = call_of("stat_queue_states");

		call.all_queues = of_queues.is_granted && of_queues.all_queues;
		call.all_statistics = of_queues.all_statistics;
		call.grants = of_queues.grants;
		call.shows_own_rows = true;
	}
	ReleaseSysCache(row);
	return call;
}

/* What the role may do with the function, which always needs the same right. Valid until refresh_cache. */
const Call *
cached_call(Oid function, Right right, Oid role = GetUserId(), int32 asked_as = 0)
{
	const CallKey key = {role, function, asked_as};

	if (last_call == nullptr || memcmp(&last_call->key, &key, sizeof(key)) != 0)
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

const Call *
current_call(FunctionCallInfo fcinfo, Right right)
{
	refresh_cache();
	return cached_call(fcinfo->flinfo->fn_oid, right);
}

/* Needs no USAGE on the schema. */
const Call *
call_by_name(Oid role, const char *name, Right right)
{
	static constinit const Call none = {};
	const Oid schema = get_namespace_oid("queen", false);
	CatCList *namesakes = SearchSysCacheList1(PROCNAMEARGSNSP, CStringGetDatum(name));
	Oid function = InvalidOid;

	for (int i = 0; i < namesakes->n_members; i++)
		if (const auto routine = (Form_pg_proc) GETSTRUCT(&namesakes->members[i]->tuple);
			routine->pronamespace == schema)
			function = routine->oid;
	ReleaseSysCacheList(namesakes);
	refresh_cache();
	return OidIsValid(function) ? cached_call(function, right, role, 1 + (int32) right) : &none;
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

/* Fill routines, after refresh_cache. The caller may lack the right to call queen.list_rights(), so its owner does. */
void
read_routines(Oid schema)
{
	HeapTuple row = SearchSysCache3(PROCNAMEARGSNSP, CStringGetDatum("list_rights"),
									PointerGetDatum(buildoidvector(nullptr, 0)), ObjectIdGetDatum(schema));
	LocalArray<Routine> read = {};
	Oid role;
	int context;

	if (!HeapTupleIsValid(row))
		ereport(ERROR,
				(errcode(ERRCODE_INTERNAL_ERROR), errmsg("cache lookup failed for function queen.list_rights()")));
	GetUserIdAndSecContext(&role, &context);
	SetUserIdAndSecContext(((Form_pg_proc) GETSTRUCT(row))->proowner,
						   context | SECURITY_LOCAL_USERID_CHANGE | SECURITY_RESTRICTED_OPERATION);
	ReleaseSysCache(row);

	const char *json = sql_call("SELECT pg_catalog.json_object_agg(routine, right_of) FROM queen.list_rights()", {});

	SetUserIdAndSecContext(role, context);

	Jsonb *rights = DatumGetJsonbP(jsonb_parse(json));
	MemoryContext previous = MemoryContextSwitchTo(memory);

	jsonb_each_member(rights, [&](const char *name, JsonbValue *value) {
		const char *right_of = pnstrdup(value->val.string.val, (Size) value->val.string.len);
		const bool is_of_admins = is_among(right_names, right_of) && !is_among(functions_of_no_queue, name);

		if (const Oid function = find_own_function(name); OidIsValid(function))
			read.append({name, right_of, function, is_of_readers(name), is_of_admins});
	});
	MemoryContextSwitchTo(previous);
	routines = read;
}

/* Is the routine the one that is named, or a part of that right? Statistics can be granted in other ways, and are not. */
bool
belongs_to(const Routine &routine, const char *asked)
{
	const auto is = [&](const char *name) { return strcmp(asked, name) == 0; };

	return is(routine.name) || (is("handlers") && is(routine.right_of)) ||
		   (routine.is_of_admins && (is(routine.right_of) || is("admin") || (routine.is_of_readers && is("reader"))));
}

/* For this queue, or for some if its data is null, and as some consumer group. */
bool
may_call(const Routine &routine, Name queue)
{
	const std::string_view right_of = routine.right_of;
	const Call *call = cached_call(
		routine.function, right_of == "producer"												? Right::producer
						  : right_of == "consumer" || strcmp(routine.name, "list_blocked") == 0 ? Right::consumer
																								: Right::admin);
	const auto applies = [&](const StoredGrant &grant) { return queue.data == nullptr || covers_queue(grant, queue); };
	const bool checks_queue = routine.is_of_readers || routine.is_of_admins;
	const bool covers_it = call->all_queues || std::any_of(call->grants.begin(), call->grants.end(), applies);
	const auto may = [&](std::string_view name) {
		return std::any_of(routines.begin(), routines.end(),
						   [&](const Routine &other) { return name == other.name && may_call(other, queue); });
	};

	if (!call->is_granted)
		return false;
	if (right_of != "handlers")
		return covers_it || !checks_queue || (call->shows_own_rows && may("declare_handler"));
	if (strcmp(routine.name, "drop_handler") == 0)
		return may("drop_queue") || may("declare_handler");
	return queue.data == nullptr || may("worker_take");
}

constexpr const char *group_detail = "A grant for a consumer group does not cover work queues.";

} // namespace

/* Never raises. */
static void
queen_rights_callback(Datum arg, SysCacheIdentifier cache, uint32 hash)
{
	changes++;
}

void
rights_init()
{
	/* the owner of the database is a member of pg_database_owner */
	for (SysCacheIdentifier cache : {TYPEOID, PROCOID, AUTHOID, AUTHMEMROLEMEM, DATABASEOID})
		CacheRegisterSyscacheCallback(cache, queen_rights_callback, (Datum) 0);
}

Oid
find_own_function(const char *name)
{
	const Oid schema = get_namespace_oid("queen", true);
	const Oid internal_schema = get_namespace_oid("queen_internal", true);
	CatCList *namesakes = SearchSysCacheList1(PROCNAMEARGSNSP, CStringGetDatum(name));
	Oid function = InvalidOid;

	for (int i = 0; i < namesakes->n_members && !OidIsValid(function); i++)
	{
		const Form_pg_proc routine = (Form_pg_proc) GETSTRUCT(&namesakes->members[i]->tuple);

		if ((routine->pronamespace == schema || routine->pronamespace == internal_schema) &&
			getExtensionOfObject(ProcedureRelationId, routine->oid) == get_extension_oid("queen", false))
			function = routine->oid;
	}
	ReleaseSysCacheList(namesakes);
	return function;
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
may_see_group(FunctionCallInfo fcinfo, Name queue, const char *group)
{
	const Name name = name_from_cstring(group != nullptr ? group : "");

	return may_use_queue(fcinfo, Right::consumer, queue, &name);
}

bool
role_may_call(Oid role, const char *function, Right right, Name queue, const Name *group)
{
	const Call *call = call_by_name(role, function, right);

	return call->is_granted && covers(call, queue, group);
}

bool
role_may_call(Oid role, const char *function)
{
	return call_by_name(role, function, Right::admin)->is_granted;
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
	const pg_uuid_t *tenant = has_argument(fcinfo, argno) ? PG_GETARG_UUID_P(argno) : nullptr;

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
	const int role_column =
		current_call(fcinfo, Right::admin)->shows_own_rows ? SPI_fnumber(result->setDesc, "role_name") : 0;
	const auto is_own = [&] {
		bool is_null;
		const Oid role = get_role_oid(TextDatumGetCString(slot_getattr(slot, role_column, &is_null)), true);

		return OidIsValid(role) && member_can_set_role(GetUserId(), role);
	};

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
		if (may_use_queue(fcinfo, Right::admin, name_from_cstring(TextDatumGetCString(slot->tts_values[1]))) ||
			(role_column > 0 && is_own()))
			tuplestore_puttupleslot(result->setResult, slot);
	}
	ExecDropSingleTupleTableSlot(slot);
	tuplestore_end(all);
	return (Datum) 0;
}

/* queen.has_right(right_of, queue, options) returns boolean */
SQL_FUNCTION(queen_has_right)
{
	const char *asked = name_to_cstring(name_argument(fcinfo, 0, "right_of"));
	const Name queue = PG_ARGISNULL(1) ? Name{} : name_argument(fcinfo, 1, "queue");
	bool is_known = false;

	check_no_options(fcinfo);
	refresh_cache();
	if (routines.count == 0)
		read_routines(get_func_namespace(fcinfo->flinfo->fn_oid));
	for (const Routine &routine : routines)
	{
		if (!belongs_to(routine, asked))
			continue;
		if (!may_call(routine, queue))
			PG_RETURN_BOOL(false);
		is_known = true;
	}
	if (!is_known)
		raise_invalid(
			errmsg("there is no right of \"%s\"", asked),
			errhint("Pass reader, producer, consumer, admin, handlers, or the name of a function, such as run_job."));
	PG_RETURN_BOOL(true);
}

/* queen.list_reader_rights(options) returns setof text */
SQL_FUNCTION(queen_list_reader_rights)
{
	check_no_options(fcinfo);
	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
	for (const char *name : functions_of_readers)
		put_row(fcinfo, {name});
	return (Datum) 0;
}

} // namespace queen
