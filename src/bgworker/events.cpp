/*
 * events.cpp: hooks on changes to extensions, databases and our tables. See events.h.
 *
 * May raise in statements and at PRE_COMMIT, never at the end of a transaction. Locks: that of evict.h; the registry's,
 * at the end of a transaction that had such an event. Runs in every process that runs statements.
 */
#include "bgworker/events.h"

#include "bgworker/evict.h"
#include "bgworker/registry.h"
#include "log/push/dedup_memory.h"
#include "server/object_changes.h"

namespace queen
{

namespace
{

/* Events of this transaction. One that a savepoint rolled back only causes a needless check. */
struct Events
{
	Oid created_extension; /* ours or another */
	bool extension;		   /* ours was created or dropped */
	bool databases;		   /* more than one database changed */
	Oid database;		   /* the last one that changed */
};

constinit Events process_events = {};
constinit ProcessUtility_hook_type next_utility_hook = nullptr;
constinit ExecutorEnd_hook_type next_executor_end_hook = nullptr;

void
note_database(Oid database)
{
	if (OidIsValid(process_events.database) && process_events.database != database)
		process_events.databases = true;
	process_events.database = database;
}

/* Was the new extension queen? Its row is not yet visible in the hook, so this is checked later. */
void
resolve()
{
	if (OidIsValid(process_events.created_extension) &&
		get_extension_oid("queen", true) == process_events.created_extension)
		process_events.extension = true;
	process_events.created_extension = InvalidOid;
}

void
prepare()
{
	resolve();
	if (process_events.extension)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has created or dropped extension queen"),
						errhint("Commit it in one phase.")));
}

void
released()
{
	const Events done = process_events;

	if (!done.extension && !done.databases && !OidIsValid(done.database))
		return;
	process_events = {};
	if (done.extension)
	{
		registry_look(MyDatabaseId);
		registry_poke(MyDatabaseId);
	}
	if (done.databases)
		registry_poke_all();
	else if (OidIsValid(done.database))
		registry_poke(done.database);
}

/* After an abort, a new extension may still be unresolved. */
void
ended(bool)
{
	process_events.created_extension = InvalidOid;
}

/* ---- statements about databases ---- */

/* Returns a statement's option as text, or null. */
const char *
option(const List *options, const char *name)
{
	const ListCell *cell;

	foreach (cell, options)
	{
		DefElem *item = (DefElem *) lfirst(cell);

		if (strcmp(item->defname, name) == 0 && item->arg != nullptr)
			return defGetString(item);
	}
	return nullptr;
}

bool
may_create_databases()
{
	HeapTuple tuple;
	bool may;

	if (superuser())
		return true;
	tuple = SearchSysCache1(AUTHOID, ObjectIdGetDatum(GetUserId()));
	may = HeapTupleIsValid(tuple) && ((const FormData_pg_authid *) GETSTRUCT(tuple))->rolcreatedb;
	if (HeapTupleIsValid(tuple))
		ReleaseSysCache(tuple);
	return may;
}

/* Anticipate the server's permission check, so that an unprivileged user cannot evict workers. */
bool
may_empty(Oid database, bool to_copy)
{
	HeapTuple tuple;
	bool is_template;

	/* the current database can only be copied */
	if (!to_copy)
		return database != MyDatabaseId && owns_database(database);
	tuple = SearchSysCache1(DATABASEOID, ObjectIdGetDatum(database));
	is_template = HeapTupleIsValid(tuple) && ((const FormData_pg_database *) GETSTRUCT(tuple))->datistemplate;
	if (HeapTupleIsValid(tuple))
		ReleaseSysCache(tuple);
	return may_create_databases() && (is_template || owns_database(database));
}

/* The database that a statement names; invalid if there is none, and on a standby, which has no workers. */
Oid
named_database(const char *name)
{
	return name == nullptr || RecoveryInProgress() ? InvalidOid : get_database_oid(name, true);
}

/* Without preload the rename succeeds, and the next call says how to undo it. */
void
refuse_schema_rename(const RenameStmt *statement)
{
	if (statement->renameType == OBJECT_SCHEMA && strcmp(statement->subname, "queen") == 0 &&
		OidIsValid(get_relname_relid("log_segments", get_namespace_oid("queen", true))) &&
		OidIsValid(get_extension_oid("queen", true)))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("cannot rename schema \"queen\""),
						errdetail("Extension queen finds its tables by that name.")));
}

/* Evict the workers before a statement that fails while any process is connected to its database. */
void
before_statement(Node *statement, bool top_level)
{
	Oid database = InvalidOid;

	if (IsA(statement, RenameStmt))
		refuse_schema_rename((RenameStmt *) statement);
	if (IsA(statement, DropdbStmt))
		database = named_database(((DropdbStmt *) statement)->dbname);
	else if (IsA(statement, RenameStmt) && ((RenameStmt *) statement)->renameType == OBJECT_DATABASE)
		database = named_database(((RenameStmt *) statement)->subname);
	else if (IsA(statement, CreatedbStmt))
	{
		const char *copied = option(((CreatedbStmt *) statement)->options, "template");

		database = named_database(copied != nullptr ? copied : "template1");
	}
	else if (IsA(statement, AlterDatabaseStmt))
	{
		const bool moves = option(((AlterDatabaseStmt *) statement)->options, "tablespace") != nullptr;

		database = named_database(((AlterDatabaseStmt *) statement)->dbname);
		/* other options evict nothing, but may change whether the database should have workers */
		if (!moves && OidIsValid(database))
		{
			note_database(database);
			return;
		}
	}
	/* of these, the server allows only a rename in a transaction block */
	if (OidIsValid(database) && (IsA(statement, RenameStmt) || !IsInTransactionBlock(top_level)) &&
		may_empty(database, IsA(statement, CreatedbStmt)))
	{
		note_database(database);
		evict_workers(database);
	}
}

/* ---- changes that bypass the library ---- */

void
note_write(Oid schema)
{
	const Agenda *agenda = agenda_here();

	agenda_may_change |= agenda != nullptr && agenda->schema == schema;
}

void
note_statement(Node *statement)
{
	if (IsA(statement, AlterExtensionStmt) || IsA(statement, CreateSubscriptionStmt) ||
		IsA(statement, AlterSubscriptionStmt))
		agenda_may_change = true;
	else if (IsA(statement, AlterDatabaseSetStmt))
		note_database(named_database(((AlterDatabaseSetStmt *) statement)->dbname));
}

void
note_object(ObjectAccessType access, Oid class_id, Oid object_id)
{
	if (access == OAT_TRUNCATE)
		note_write(get_rel_namespace(object_id));
	else if (class_id == DatabaseRelationId && access == OAT_POST_CREATE)
		note_database(object_id);
	else if (class_id == ExtensionRelationId && access == OAT_POST_CREATE)
	{
		resolve(); /* an earlier one of this transaction */
		process_events.created_extension = object_id;
	}
	else if (class_id == ExtensionRelationId && access == OAT_DROP)
	{
		const char *name = get_extension_name(object_id);

		if (name != nullptr && strcmp(name, "queen") == 0)
		{
			process_events.extension = true;
			key_memory_forget_all(); /* harmless if the drop is rolled back */
		}
	}
}

} // namespace

extern "C"
{
static void
queen_utility(PlannedStmt *planned, const char *query, bool read_only_tree, ProcessUtilityContext context,
			  ParamListInfo params, QueryEnvironment *environment, DestReceiver *dest, QueryCompletion *completion)
{
	const bool commits_prepared = IsA(planned->utilityStmt, TransactionStmt) &&
								  ((TransactionStmt *) planned->utilityStmt)->kind == TRANS_STMT_COMMIT_PREPARED;
	const CopyStmt *copy = IsA(planned->utilityStmt, CopyStmt) ? (CopyStmt *) planned->utilityStmt : nullptr;

	note_statement(planned->utilityStmt);
	before_statement(planned->utilityStmt, context == PROCESS_UTILITY_TOPLEVEL);
	if (next_utility_hook != nullptr)
		next_utility_hook(planned, query, read_only_tree, context, params, environment, dest, completion);
	else
		standard_ProcessUtility(planned, query, read_only_tree, context, params, environment, dest, completion);
	/* it bypasses the executor, and not every table has a trigger, or has it enabled */
	if (copy != nullptr && copy->is_from)
		note_write(get_rel_namespace(RangeVarGetRelid(copy->relation, NoLock, true)));
	/* nothing says whether a prepared transaction has pushed */
	if (commits_prepared && agenda_here() != nullptr)
		agenda_note_change(agenda_here());
}

static void
queen_executor_end(QueryDesc *query)
{
	const ListCell *cell;

	foreach (cell, query->estate->es_opened_result_relations)
		note_write(RelationGetNamespace(((ResultRelInfo *) lfirst(cell))->ri_RelationDesc));
	if (next_executor_end_hook != nullptr)
		next_executor_end_hook(query);
	else
		standard_ExecutorEnd(query);
}
}

const TransactionParticipant events_participant = {resolve, prepare, ended, released};

void
events_init()
{
	if (!process_shared_preload_libraries_in_progress)
		return;
	object_changes_listen(note_object);
	next_utility_hook = ProcessUtility_hook;
	ProcessUtility_hook = queen_utility;
	next_executor_end_hook = ExecutorEnd_hook;
	ExecutorEnd_hook = queen_executor_end;
}

} // namespace queen
