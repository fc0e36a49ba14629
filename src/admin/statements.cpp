/*
 * statements.cpp: logs TRUNCATE and DROP EXTENSION, and warns of new publications. See statements.h.
 *
 * Raises. Locks: those of publications.cpp. Runs in every process that has loaded the library and runs statements.
 */
#include "admin/statements.h"

#include "admin/publications.h"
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
		audit_database(psprintf("truncated table %s of all queues", audit_quote(psprintf("%s.%s", schema, name))));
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

} // namespace

extern "C"
{
static void
queen_statements_utility(PlannedStmt *planned, const char *query, bool read_only_tree, ProcessUtilityContext context,
						 ParamListInfo params, QueryEnvironment *environment, DestReceiver *dest,
						 QueryCompletion *completion)
{
	const char *publication = publication_of(planned->utilityStmt);

	next_utility_hook(planned, query, read_only_tree, context, params, environment, dest, completion);
	if (publication == nullptr || !OidIsValid(get_extension_oid("queen", true)))
		return;
	CommandCounterIncrement();
	for (const PublicationHazard &hazard : publication_hazards(publication))
		ereport(WARNING, (errmsg("publication \"%s\" %s", publication, hazard.predicate),
						  errdetail("%s", hazard.detail), errhint("%s", hazard.hint)));
}
}

void
statements_init()
{
	object_changes_listen(audit_object);
	next_utility_hook = ProcessUtility_hook != nullptr ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = queen_statements_utility;
}

} // namespace queen
