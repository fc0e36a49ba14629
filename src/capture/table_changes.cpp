/*
 * table_changes.cpp: the hook on utility statements. See table_changes.h.
 *
 * Raises, to refuse a statement. Locks: what the statement locks, in some cases before it does. Runs in every process
 * that runs statements.
 */
#include "capture/table_changes.h"

#include "capture/keys.h"
#include "capture/sender.h"
#include "server/object_changes.h"

namespace queen
{

namespace
{

constinit ProcessUtility_hook_type next_table_hook = nullptr;

/* Of the innermost statement, for the hook on objects. */
constinit Change *running_change = nullptr;

/* DROP INDEX CONCURRENTLY commits on its way, so this cannot wait for its end. */
void
check_dropped_indexes(const DropStmt *statement)
{
	List *indexes = NIL;
	const ListCell *cell;

	foreach (cell, statement->objects)
		indexes = lappend_oid(indexes, table_named(makeRangeVarFromNameList((List *) lfirst(cell))));
	foreach (cell, indexes)
		for (const Capture &capture : captures_of(IndexGetRelation(lfirst_oid(cell), true)))
			if (capture.key.count > 0 && OidIsValid(key_index_of(capture)) &&
				!OidIsValid(key_index_of(capture, indexes)))
				capture_lacks_key(capture).raise_if_any(capture);
}

/* The captured tables and their partitions that have one of these values in a column of pg_class. */
List *
captured_tables_with(AttrNumber column, const List *values)
{
	List *tables = NIL;

	for (const Capture &capture : captures_all(true))
		if (list_member_oid(values, GetSysCacheOid1(RELOID, column, ObjectIdGetDatum(capture.table))))
			tables = list_append_unique_oid(tables, capture.table);
	return tables;
}

List *
tables_dropped(const DropStmt *statement)
{
	List *tables = NIL;
	List *schemas = NIL;
	const ListCell *name;

	foreach (name, statement->objects)
		if (statement->removeType == OBJECT_TABLE)
			tables = list_append_unique_oid(tables, table_named(makeRangeVarFromNameList((List *) lfirst(name))));
		else if (statement->removeType == OBJECT_SCHEMA && statement->behavior == DROP_CASCADE)
			schemas = lappend_oid(schemas, get_namespace_oid(strVal(lfirst(name)), true));
	return schemas != NIL ? captured_tables_with(Anum_pg_class_relnamespace, schemas) : tables;
}

void
before_drop(Change *change, const List *tables)
{
	const ListCell *cell;

	foreach (cell, tables)
	{
		const Oid table = lfirst_oid(cell);

		/* a table above it that is dropped, too, answers for its rows */
		if (!get_rel_relispartition(table) || captures_of(table).count == 0 ||
			list_length(list_difference_oid(tables, get_partition_ancestors(table))) < list_length(tables))
			continue;
		/* the owner of a schema may drop what is in it */
		if (!has_privs_of_role(GetUserId(), GetSysCacheOid1(NAMESPACEOID, Anum_pg_namespace_nspowner,
															ObjectIdGetDatum(get_rel_namespace(table)))))
			check_table_owner(table);
		LockRelationOid(get_partition_parent(table, true), AccessExclusiveLock);
		LockRelationOid(table, AccessExclusiveLock);
		for (const Oid leaf : leaves_of(table))
			change->emptied = lappend_oid(change->emptied, leaf);
		for (const Capture &capture : captures_of(table))
			if (capture.source != table)
				send_all_rows(capture, table, 'd');
	}
}

void
after_create(const CreateStmt *statement)
{
	const ListCell *cell;

	foreach (cell, statement->inhRelations)
	{
		const LocalArray<Capture> captures = captures_of(table_named((const RangeVar *) lfirst(cell)));

		check_captures(captures);
		if (captures.count > 0)
			capture_settle_truncate_triggers(
				get_relname_relid(statement->relation->relname, RangeVarGetCreationNamespace(statement->relation)));
	}
}

bool
condition_may_name(ObjectType type)
{
	return type == OBJECT_SCHEMA || type == OBJECT_TYPE || type == OBJECT_DOMAIN || type == OBJECT_COLLATION ||
		   type == OBJECT_EXTENSION || type == OBJECT_FUNCTION || type == OBJECT_ROUTINE || type == OBJECT_OPERATOR;
}

void
before_trigger_goes(Change *change, const RangeVar *relation, const char *trigger)
{
	const Oid table = table_named(relation);

	for (Capture &capture : captures_of(table))
		if (strcmp(capture.trigger_name, trigger) == 0 ||
			(capture.has("truncate") && strcmp(triggers_on(table).truncate_name, trigger) == 0))
		{
			capture.table = capture.source;
			change->ended.append({capture, table_name(table)});
		}
}

void
before_drop_statement(Change *change, const DropStmt *statement)
{
	if (statement->removeType == OBJECT_INDEX)
		check_dropped_indexes(statement);
	if (condition_may_name(statement->removeType))
		watch_names(change, "");
	if (statement->removeType == OBJECT_TRIGGER)
	{
		List *names = list_copy((const List *) linitial(statement->objects));
		const char *trigger = strVal(llast(names));

		before_trigger_goes(change, makeRangeVarFromNameList(list_delete_last(names)), trigger);
	}
	before_drop(change, tables_dropped(statement));
}

void
before_rename(Change *change, const RangeVar *relation, ObjectType type, const char *old_name)
{
	change->renames = true;
	if (type == OBJECT_ATTRIBUTE || type == OBJECT_COLUMN)
		lock_users_of_row_type(table_named(relation));
	if (relation != nullptr)
		watch_table(change, table_named(relation));
	if (condition_may_name(type))
		watch_names(change, type == OBJECT_SCHEMA ? old_name : "");
}

void
before_relabel(Change *change, const AlterEnumStmt *statement)
{
	change->renames = true;
	watch_users_of_type(change, typenameTypeId(nullptr, makeTypeNameFromNameList(statement->typeName)));
	watch_names(change, "");
}

void
after_reassign(const ReassignOwnedStmt *statement)
{
	const List *tables =
		captured_tables_with(Anum_pg_class_relowner, list_make1_oid(get_rolespec_oid(statement->newrole, false)));

	for (const Capture &capture : captures_all())
		if (list_member_oid(tables, capture.source))
			capture_check_sender(capture).raise_if_any(capture);
}

void
notice_object(ObjectAccessType access, Oid class_id, Oid object)
{
	if (access == OAT_DROP && running_change != nullptr)
		watch_dropped(running_change, class_id, object);
	if (access != OAT_POST_CREATE || class_id != TriggerRelationId)
		return;
	/* A restore creates these by SQL. They push with the owner's rights, so the privilege TRIGGER is not enough. */
	if (const Capture capture = capture_of_trigger(object, SnapshotSelf); capture.trigger == object)
		check_table_owner(capture.source);
}

bool
is_about_tables(const Node *statement)
{
	return IsA(statement, AlterTableStmt) || IsA(statement, CreateStmt) || IsA(statement, CreateForeignTableStmt) ||
		   IsA(statement, DropStmt) || IsA(statement, DropOwnedStmt) || IsA(statement, ReassignOwnedStmt) ||
		   IsA(statement, RenameStmt) || IsA(statement, AlterObjectSchemaStmt) ||
		   (IsA(statement, CreateTrigStmt) && ((const CreateTrigStmt *) statement)->replace) ||
		   (IsA(statement, AlterEnumStmt) && ((const AlterEnumStmt *) statement)->oldVal != nullptr) ||
		   (IsA(statement, CreateExtensionStmt) &&
			strcmp(((const CreateExtensionStmt *) statement)->extname, "queen_cluster") == 0);
}

void
before_statement(Change *change, Node *statement)
{
	if (IsA(statement, AlterTableStmt))
		before_alter(change, (AlterTableStmt *) statement);
	else if (IsA(statement, DropStmt))
		before_drop_statement(change, (const DropStmt *) statement);
	else if (IsA(statement, DropOwnedStmt))
		before_drop(change,
					captured_tables_with(Anum_pg_class_relowner, roleSpecsToIds(((DropOwnedStmt *) statement)->roles)));
	else if (const auto *rename = (const RenameStmt *) statement; IsA(statement, RenameStmt))
		before_rename(change, rename->relation, rename->renameType, rename->subname);
	else if (const auto *move = (const AlterObjectSchemaStmt *) statement; IsA(statement, AlterObjectSchemaStmt))
		before_rename(change, move->relation, move->objectType, "");
	else if (const auto *trigger = (const CreateTrigStmt *) statement; IsA(statement, CreateTrigStmt))
		before_trigger_goes(change, trigger->relation, trigger->trigname);
	else if (IsA(statement, AlterEnumStmt))
		before_relabel(change, (const AlterEnumStmt *) statement);
}

void
after_statement(const Change &change, const Node *statement)
{
	follow_change(change);
	if (IsA(statement, AlterTableStmt))
		after_alter(change);
	else if (IsA(statement, ReassignOwnedStmt))
		after_reassign((const ReassignOwnedStmt *) statement);
	else if (IsA(statement, CreateExtensionStmt))
		check_captures(captures_all());
	else if (IsA(statement, CreateStmt) || IsA(statement, CreateForeignTableStmt))
		after_create((const CreateStmt *) statement);
}

} // namespace

static void
queen_table_changes(PlannedStmt *planned, const char *query, bool read_only_tree, ProcessUtilityContext context,
					ParamListInfo params, QueryEnvironment *environment, DestReceiver *dest,
					QueryCompletion *completion)
{
	if (!is_about_tables(planned->utilityStmt) || XactReadOnly || !OidIsValid(capture_function()))
		return next_table_hook(planned, query, read_only_tree, context, params, environment, dest, completion);

	auto *change = (Change *) palloc0(sizeof(Change));
	auto *changed = (PlannedStmt *) copyObjectImpl(planned);

	change->memory = CurrentMemoryContext;
	before_statement(change, changed->utilityStmt);

	Change *const outer = std::exchange(running_change, change);

	PG_TRY();
	{
		next_table_hook(changed, query, true, context, params, environment, dest, completion);
	}
	PG_FINALLY();
	{
		running_change = outer;
	}
	PG_END_TRY();
	CommandCounterIncrement();
	/* the statement has dropped the extension */
	if (!OidIsValid(capture_function()))
		return;
	/* DETACH PARTITION CONCURRENTLY ends in another transaction, which has no snapshot */
	PushActiveSnapshot(GetLatestSnapshot());
	after_statement(*change, changed->utilityStmt);
	PopActiveSnapshot();
}

void
table_changes_init()
{
	object_changes_listen(notice_object);
	next_table_hook = ProcessUtility_hook != nullptr ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = queen_table_changes;
}

} // namespace queen
