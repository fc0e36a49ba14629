/*
 * older_dumps.cpp: privileges on functions that have moved, gained arguments, or been dropped. See statements.h.
 *
 * Until 1.4, PUBLIC could call stat_queue_states and stat_group_states, and the privileges of stat_queues and
 * stat_groups decided. So those are carried over, and what such a dump says about the first two is skipped.
 *
 * Raises. Locks: ShareUpdateExclusiveLock on the schema queen_internal. Runs in backends.
 */
#include "admin/statements.h"

#include "server/calls/dropped_functions.h"
#include "server/calls/sql_call.h"
#include "server/rights/rights.h"

namespace queen
{

namespace
{

/* The extension into which this session is restoring an older dump. */
constinit Oid restored_extension = InvalidOid;

/* The function that a statement of a dump grants or revokes, or null. */
ObjectWithArgs *
dumped_function(const Node *statement)
{
	const auto *grant = (const GrantStmt *) statement;

	/* pg_dump turns check_function_bodies off, but so do the scripts of extensions */
	if (!IsA(statement, GrantStmt) || check_function_bodies || creating_extension || IsBinaryUpgrade ||
		grant->targtype != ACL_TARGET_OBJECT || grant->objtype != OBJECT_FUNCTION || list_length(grant->objects) != 1)
		return nullptr;

	ObjectWithArgs *named = (ObjectWithArgs *) linitial(grant->objects);

	return list_length(named->objname) == 2 ? named : nullptr;
}

/* Arguments were only ever added at the end. */
bool
has_first_arguments(Oid function, const List *type_names)
{
	Oid *types;
	int count;

	(void) get_func_signature(function, &types, &count);
	for (int i = 0; i < list_length(type_names); i++)
		if (i >= count || LookupTypeNameOid(nullptr, (const ::TypeName *) list_nth(type_names, i), true) != types[i])
			return false;
	return true;
}

/* Our function that has taken the place of a missing one, or InvalidOid. */
Oid
find_successor(std::string_view name, const List *type_names)
{
	const Oid function = find_own_function(name == "stat_queues"   ? "stat_queue_states"
										   : name == "stat_groups" ? "stat_group_states"
																   : name.data());

	return OidIsValid(function) && has_first_arguments(function, type_names) ? function : InvalidOid;
}

void
grant_internal_schema(const List *grantees)
{
	const ListCell *cell;

	foreach (cell, grantees)
	{
		const RoleSpec *grantee = (const RoleSpec *) lfirst(cell);
		const bool is_public = grantee->roletype == ROLESPEC_PUBLIC;
		const Oid role = is_public ? ACL_ID_PUBLIC : get_rolespec_oid(grantee, false);
		const auto may_use = [&](const char *name) { return may_use_schema(get_namespace_oid(name, false), role); };

		if (may_use("queen") && !may_use("queen_internal"))
			(void) sql_call(psprintf("GRANT USAGE ON SCHEMA queen_internal TO %s",
									 is_public ? "PUBLIC" : quote_identifier(GetUserNameFromId(role, false))),
							{});
	}
}

PlannedStmt *
redirect(PlannedStmt *planned, Oid function)
{
	PlannedStmt *copy = (PlannedStmt *) copyObjectImpl(planned);
	GrantStmt *grant = (GrantStmt *) copy->utilityStmt;
	ObjectWithArgs *named = (ObjectWithArgs *) linitial(grant->objects);
	char *schema = get_namespace_name(get_func_namespace(function));
	Oid *types;
	int count;

	(void) get_func_signature(function, &types, &count);
	named->objname = lappend(lappend(NIL, makeString(schema)), makeString(get_func_name(function)));
	named->objargs = named->objfuncargs = NIL;
	named->args_unspecified = false;
	for (const Oid type : std::span(types, (size_t) count))
		named->objargs = lappend(named->objargs, makeTypeNameFromOid(type, -1));
	if (grant->is_grant && strcmp(schema, "queen_internal") == 0)
		grant_internal_schema(grant->grantees);
	return copy;
}

/* This function has kept its name, and a worker of a parallel restore may not have seen an older one yet. */
PlannedStmt *
translate_group_states(PlannedStmt *planned, Oid extension)
{
	const GrantStmt *grant = (const GrantStmt *) planned->utilityStmt;

	if (restored_extension == extension)
		return nullptr;
	if (!grant->is_grant || ((const RoleSpec *) linitial(grant->grantees))->roletype != ROLESPEC_PUBLIC)
		return planned;
	ereport(WARNING, (errcode(ERRCODE_WARNING_PRIVILEGE_NOT_GRANTED),
					  errmsg("the privilege of PUBLIC on queen.stat_group_states() is not restored"),
					  errdetail("It would show every role the consumer groups of all tenants."),
					  errhint("If you want that, grant it again.")));
	return nullptr;
}

/* Most functions of queen_cluster are generated from queen's, so any of them may be gone. */
PlannedStmt *
translate_of_cluster(PlannedStmt *planned, ObjectWithArgs *named)
{
	if (!OidIsValid(get_extension_oid("queen_cluster", true)) ||
		OidIsValid(LookupFuncWithArgs(OBJECT_FUNCTION, named, true)))
		return planned;

	const Oid successor = LookupFuncName(named->objname, -1, nullptr, true);

	return OidIsValid(successor) && has_first_arguments(successor, named->objargs) ? redirect(planned, successor)
																				   : nullptr;
}

PlannedStmt *
translate_of_queen(PlannedStmt *planned, ObjectWithArgs *named)
{
	const Oid extension = get_extension_oid("queen", true);

	/* until the update, the older functions are there */
	if (!OidIsValid(extension) || OidIsValid(find_own_function("stat_queues")))
		return planned;

	const std::string_view name = strVal(lsecond(named->objname));
	const Oid existing = LookupFuncWithArgs(OBJECT_FUNCTION, named, true);

	if (OidIsValid(existing) && existing != find_own_function("stat_group_states"))
		return planned;
	/* the workers of a parallel restore would update the same rows of the catalog */
	LockDatabaseObject(NamespaceRelationId, get_namespace_oid("queen_internal", false), 0, ShareUpdateExclusiveLock);
	if (OidIsValid(existing))
		return translate_group_states(planned, extension);

	const Oid successor = find_successor(name, named->objargs);

	if (!OidIsValid(successor) && dropped_function_successor(name.data()) == nullptr)
		return planned;
	restored_extension = extension;
	return OidIsValid(successor) && name != "stat_queue_states" ? redirect(planned, successor) : nullptr;
}

} // namespace

PlannedStmt *
older_dump_translate(PlannedStmt *planned)
{
	ObjectWithArgs *named = dumped_function(planned->utilityStmt);
	const std::string_view schema = named != nullptr ? strVal(linitial(named->objname)) : "";

	if (schema == "queen_cluster" || schema == "queen_proxy" || schema == "queen_node")
		return translate_of_cluster(planned, named);
	return schema == "queen" ? translate_of_queen(planned, named) : planned;
}

} // namespace queen
