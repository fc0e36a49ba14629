/*
 * statements.cpp: logs TRUNCATE and DROP EXTENSION, orders the locks of a drop, warns of new publications, and
 * translates the grants of older dumps.
 *
 * Raises. Locks: those of publications.cpp, and AccessExclusiveLock on queen.queue_ids before a drop. Runs in every
 * process that has loaded the library and runs statements.
 */
#include "admin/statements.h"

#include "admin/publications.h"
#include "consumer/roster.h"
#include "server/calls/json.h"
#include "server/object_changes.h"
#include "server/transactions/audit.h"

namespace queen
{

namespace
{

constinit ProcessUtility_hook_type next_utility_hook = nullptr;

bool
is_our_extension(Oid extension)
{
	const char *name = OidIsValid(extension) ? get_extension_name(extension) : nullptr;

	return name != nullptr && (strcmp(name, "queen") == 0 || strcmp(name, "queen_cluster") == 0);
}

void
audit_truncate(Oid table)
{
	const char *schema = get_namespace_name(get_rel_namespace(table));
	const char *name = get_rel_name(table);

	/* the table may not be locked yet, and so be gone */
	if (schema != nullptr && name != nullptr && is_our_extension(getExtensionOfObject(RelationRelationId, table)))
		audit_database(psprintf("truncated table %s of all queues", json_string(psprintf("%s.%s", schema, name))));
}

/* The publication that a statement creates or alters, or null. */
const char *
publication_of(const Node *statement)
{
	if (IsA(statement, CreatePublicationStmt))
		return ((const CreatePublicationStmt *) statement)->pubname;
	return IsA(statement, AlterPublicationStmt) ? ((const AlterPublicationStmt *) statement)->pubname : nullptr;
}

void
audit_object(ObjectAccessType access, Oid class_id, Oid object_id)
{
	if (access == OAT_TRUNCATE)
		audit_truncate(object_id);
	else if (access == OAT_DROP && class_id == ExtensionRelationId && is_our_extension(object_id))
		audit_database(psprintf("dropped extension \"%s\" with all its messages", get_extension_name(object_id)));
}

/* Does a DROP statement name the extension, its schema or their owner? */
bool
drops_extension(const Node *statement, Oid owner)
{
	const ListCell *cell;
	bool named = false;

	if (IsA(statement, DropOwnedStmt))
	{
		foreach (cell, ((const DropOwnedStmt *) statement)->roles)
		{
			const RoleSpec *role = (const RoleSpec *) lfirst(cell);

			named |= role->roletype != ROLESPEC_PUBLIC && get_rolespec_oid(role, true) == owner;
		}
		return named;
	}

	const DropStmt *drop = (const DropStmt *) statement;

	if (drop->removeType == OBJECT_EXTENSION || drop->removeType == OBJECT_SCHEMA)
		foreach (cell, drop->objects)
			named |= strcmp(strVal(lfirst(cell)), "queen") == 0;
	return named;
}

/*
 * A drop locks its objects in the physical order of their dependency rows, which is arbitrary once vacuum has made
 * room in the catalog. Wait for the holders of lock_extension first, or the drop could deadlock with them.
 */
void
lock_before_drop(const Node *statement)
{
	if (!IsA(statement, DropStmt) && !IsA(statement, DropOwnedStmt))
		return;

	const Oid sequence = get_relname_relid("queue_ids", get_namespace_oid("queen", true));
	const Oid owner = GetSysCacheOid1(RELOID, Anum_pg_class_relowner, ObjectIdGetDatum(sequence));

	/* a statement that the server is going to refuse must not hold up the queues */
	if (OidIsValid(owner) && !XactReadOnly && drops_extension(statement, owner) &&
		has_privs_of_role(GetUserId(), owner))
		LockRelationOid(sequence, AccessExclusiveLock);
}

} // namespace

static void
queen_statements_utility(PlannedStmt *planned, const char *query, bool read_only_tree, ProcessUtilityContext context,
						 ParamListInfo params, QueryEnvironment *environment, DestReceiver *dest,
						 QueryCompletion *completion)
{
	const char *publication = publication_of(planned->utilityStmt);

	if (IsA(planned->utilityStmt, DiscardStmt) && ((DiscardStmt *) planned->utilityStmt)->target == DISCARD_ALL)
		roster_note_reset();
	lock_before_drop(planned->utilityStmt);
	planned = older_dump_translate(planned);
	if (planned == nullptr)
		return;
	next_utility_hook(planned, query, read_only_tree, context, params, environment, dest, completion);
	if (publication == nullptr || !OidIsValid(get_extension_oid("queen", true)))
		return;
	CommandCounterIncrement();
	for (const PublicationHazard &hazard : publication_hazards(publication))
		ereport(WARNING, (errmsg("publication \"%s\" %s", publication, hazard.predicate),
						  errdetail("%s", hazard.detail), errhint("%s", hazard.hint)));
}

void
statements_init()
{
	object_changes_listen(audit_object);
	next_utility_hook = ProcessUtility_hook != nullptr ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = queen_statements_utility;
}

} // namespace queen
