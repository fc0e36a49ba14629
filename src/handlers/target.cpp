/*
 * target.cpp: resolving a handler's names, and checking its rights. See target.h and README.md.
 *
 * Raises. Locks: queen.queues and queen.log_groups, to read. Runs in backends, also on a standby, and in workers.
 */
#include "handlers/target.h"

#include "server/calls/uuids.h"
#include "server/processes/handler_slots.h"
#include "server/rights/rights.h"
#include "server/settings.h"

namespace queen
{

namespace
{

constexpr HandlerSignature signatures[] = {
	{"", HandlerInput::none, false},
	{"jsonb", HandlerInput::json, false},
	{"jsonb[]", HandlerInput::json, true},
	{"queen.delivery", HandlerInput::delivery, false},
	{"queen.delivery[]", HandlerInput::delivery, true},
	{"queen.message", HandlerInput::message, false},
	{"queen.message[]", HandlerInput::message, true},
};

constexpr const char *signature_hint =
	"A handler is a function that takes jsonb, queen.delivery (a job), queen.message (of a log), an array of one of these, or nothing, and returns void or one value.";
constexpr const char *declare_hint = "Call queen.declare_handler() again, or queen.drop_handler().";

oidvector *
argument_types(const HandlerSignature *signature)
{
	const Oid element = handler_input_type(signature->input);
	const Oid type = signature->is_array ? get_array_type(element) : element;

	return buildoidvector(&type, signature->input != HandlerInput::none);
}

/* Returns null if the routine's kind and result suit a handler. */
const char *
flaw_of(const FormData_pg_proc *routine)
{
	if (routine->prokind == PROKIND_PROCEDURE)
		return "it is a procedure, whose commits could take effect more than once";
	if (routine->prokind != PROKIND_FUNCTION)
		return "it is an aggregate or a window function";
	if (routine->proretset)
		return "it returns a set";
	if (routine->prorettype != VOIDOID && get_typtype(routine->prorettype) == TYPTYPE_PSEUDO)
		return psprintf("it returns type %s", format_type_be(routine->prorettype));
	return nullptr;
}

/* check is one of the server's functions has_..._privilege(oid, oid, text). */
bool
has_privilege(PGFunction check, Oid role, Oid object, const char *privilege)
{
	LOCAL_FCINFO(call, 3);

	InitFunctionCallInfoData(*call, nullptr, 3, InvalidOid, nullptr, nullptr);
	call->args[0] = {ObjectIdGetDatum(role), false};
	call->args[1] = {ObjectIdGetDatum(object), false};
	call->args[2] = {CStringGetTextDatum(privilege), false};
	return DatumGetBool(check(call)) && !call->isnull;
}

Obstacle
denial(const HandlerRow *row, const char *action, const char *hint)
{
	return {ERRCODE_INSUFFICIENT_PRIVILEGE, psprintf("role \"%s\" may not %s", row->role, action), hint};
}

Obstacle
check_role(const HandlerRow *row, HandlerTarget *target, bool checks_tenant)
{
	HeapTuple tuple = SearchSysCacheCopy1(AUTHNAME, CStringGetDatum(row->role));
	const Name group = name_from_cstring(row->group);

	if (!HeapTupleIsValid(tuple))
		return {ERRCODE_UNDEFINED_OBJECT, psprintf("role \"%s\" does not exist", row->role), declare_hint};

	const auto *role = (const FormData_pg_authid *) GETSTRUCT(tuple);

	target->role = role->oid;
	if (!role->rolcanlogin)
		return denial(row, "log in",
					  "A handler has a session of its role. Run ALTER ROLE ... LOGIN; it needs no password.");
	if (!has_privilege(has_database_privilege_id_id, role->oid, MyDatabaseId, "CONNECT"))
		return denial(row, "connect to this database", "Grant it CONNECT on the database.");
	if (!role_may_call(role->oid, "declare_handler"))
		return denial(row, "have handlers", "Give it the right with queen.grant_handlers().");
	if (!role_may_call(role->oid, "worker_take", Right::consumer, name_from_cstring(row->queue),
					   row->is_of_log() ? &group : nullptr))
		return denial(row, psprintf("consume queue \"%s\"", row->queue),
					  "Give it the right with queen.grant_consumer().");
	if (checks_tenant && !role_has_tenant(role->oid, &row->tenant))
		return denial(row, psprintf("use the queues of tenant %s", uuid_text(&row->tenant)),
					  "Set queen.tenant for the role with ALTER ROLE.");
	return {};
}

/* The owner can replace the function, and so act as the handler's role. */
Obstacle
check_owner(const HandlerRow *row, Oid role, Oid owner)
{
	if (owner == role || superuser_arg(owner))
		return {};

	const char *name = GetUserNameFromId(owner, false);

	if (superuser_arg(role))
		return {ERRCODE_INSUFFICIENT_PRIVILEGE,
				psprintf("function %s belongs to role \"%s\", and would run as a superuser", handler_function_text(row),
						 name),
				"Declare the handler as that role, or name it in the option \"role\"."};
	if (strcmp(name, row->owner) != 0)
		return {ERRCODE_INSUFFICIENT_PRIVILEGE,
				psprintf("function %s has passed from role \"%s\" to role \"%s\"", handler_function_text(row),
						 row->owner, name),
				declare_hint};
	return {};
}

Obstacle
check_function(const HandlerRow *row, HandlerTarget *target)
{
	const Oid schema = get_namespace_oid(row->schema, true);
	HeapTuple tuple = nullptr;

	target->signature = std::ranges::find_if(
		signatures, [&](const HandlerSignature &one) { return strcmp(one.argument, row->argument) == 0; });
	if (target->signature != std::end(signatures))
		tuple = SearchSysCacheCopy3(PROCNAMEARGSNSP, CStringGetDatum(row->function),
									PointerGetDatum(argument_types(target->signature)), ObjectIdGetDatum(schema));
	if (!HeapTupleIsValid(tuple))
		return {ERRCODE_UNDEFINED_FUNCTION, psprintf("function %s does not exist", handler_function_text(row)),
				"Create it again, or call queen.drop_handler()."};

	const auto *routine = (const FormData_pg_proc *) GETSTRUCT(tuple);
	const char *flaw = flaw_of(routine);

	target->function = routine->oid;
	target->function_xmin = HeapTupleHeaderGetRawXmin(tuple->t_data);
	if (target->signature->input == (row->is_of_log() ? HandlerInput::delivery : HandlerInput::message))
		flaw = row->is_of_log() ? "it takes jobs, and the queue is a log"
								: "it takes the messages of a log, and the queue has jobs";
	if (flaw != nullptr)
		return {ERRCODE_INVALID_FUNCTION_DEFINITION,
				psprintf("%s cannot be the handler: %s", handler_function_text(row), flaw), signature_hint};
	if (!has_privilege(has_schema_privilege_id_id, target->role, schema, "USAGE") ||
		!has_privilege(has_function_privilege_id_id, target->role, routine->oid, "EXECUTE"))
		return denial(row, psprintf("call function %s", handler_function_text(row)),
					  "Grant it EXECUTE on the function, and USAGE on its schema.");
	return check_owner(row, target->role, routine->proowner);
}

} // namespace

Oid
handler_input_type(HandlerInput input)
{
	if (input == HandlerInput::none || input == HandlerInput::json)
		return JSONBOID;
	return GetSysCacheOid2(TYPENAMENSP, Anum_pg_type_oid,
						   CStringGetDatum(input == HandlerInput::delivery ? "delivery" : "message"),
						   ObjectIdGetDatum(get_namespace_oid("queen", false)));
}

const HandlerSignature *
handler_set_function(HandlerRow *row, Oid function)
{
	HeapTuple tuple = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(function));

	if (!HeapTupleIsValid(tuple))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_FUNCTION), errmsg("function with OID %u does not exist", function)));

	const auto *routine = (const FormData_pg_proc *) GETSTRUCT(tuple);
	const HandlerSignature *signature = std::ranges::find_if(signatures, [&](const HandlerSignature &one) {
		return DatumGetBool(DirectFunctionCall2(oidvectoreq, PointerGetDatum(argument_types(&one)),
												PointerGetDatum(&routine->proargtypes)));
	});

	if (signature == std::end(signatures))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_FUNCTION_DEFINITION),
				 errmsg("%s cannot be the handler: it has other arguments", format_procedure_qualified(function)),
				 errhint("%s", signature_hint)));
	if (isAnyTempNamespace(routine->pronamespace))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_FUNCTION_DEFINITION), errmsg("a temporary function cannot be a handler"),
				 errhint("Create it in another schema than pg_temp.")));
	row->schema = get_namespace_name(routine->pronamespace);
	row->function = NameStr(routine->proname);
	row->argument = signature->argument;
	row->owner = GetUserNameFromId(routine->proowner, false);
	return signature;
}

const char *
handler_function_text(const HandlerRow *row)
{
	return psprintf("%s(%s)", quote_qualified_identifier(row->schema, row->function), row->argument);
}

bool
handler_takes_long(const HandlerRow *row)
{
	return row->timeout > default_handler_timeout || handler_is_long(row->id);
}

Obstacle
handler_check_rights(const HandlerRow *row, HandlerTarget *target, bool checks_tenant)
{
	const Obstacle obstacle = check_role(row, target, checks_tenant);

	return obstacle.message != nullptr ? obstacle : check_function(row, target);
}

Obstacle
handler_resolve(const HandlerRow *row, HandlerTarget *target, bool checks_tenant)
{
	const Obstacle obstacle = handler_check_rights(row, target, checks_tenant);

	target->is_paused = false;
	target->has_queue = queue_find(&row->tenant, name_from_cstring(row->queue), &target->queue);
	if (obstacle.message != nullptr || !target->has_queue)
		return obstacle;
	if (row->is_of_log() != (target->queue.kind == QueueKind::log))
		return {ERRCODE_WRONG_OBJECT_TYPE,
				psprintf("queue \"%s\" is a %s queue", row->queue, row->is_of_log() ? "work" : "log"),
				"The handler of a log has a consumer group, and that of a work queue has none."};
	if (row->is_of_log() && !group_find(target->queue.queue_id, name_from_cstring(row->group), &target->group))
		return {ERRCODE_UNDEFINED_OBJECT, psprintf("queue \"%s\" has no consumer group \"%s\"", row->queue, row->group),
				declare_hint};
	target->is_paused = target->queue.paused || (row->is_of_log() && target->group.paused);
	return {};
}

void
raise_if_obstacle(const Obstacle &obstacle)
{
	if (obstacle.message != nullptr)
		ereport(ERROR, (errcode(obstacle.sqlstate), errmsg("%s", obstacle.message), errhint("%s", obstacle.hint)));
}

} // namespace queen
