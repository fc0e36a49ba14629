/*
 * table_changes.cpp: the hook on utility statements. See table_changes.h.
 *
 * Raises, to refuse a statement. Locks: what the statement locks, in some cases before it does. Runs in every process
 * that runs statements.
 */
#include "capture/table_changes.h"

#include "capture/sender.h"
#include "server/object_changes.h"

namespace queen
{

namespace
{

constinit ProcessUtility_hook_type next_table_hook = nullptr;

/* A statement's table, or InvalidOid. */
Oid
table_named(const RangeVar *name)
{
	return RangeVarGetRelid(name, NoLock, true);
}

void
check_captures(const LocalArray<Capture> &captures)
{
	for (const Capture &capture : captures)
		capture_check_table(capture).raise_if_any(capture);
}

/* ---- a new type for a key ---- */

constexpr CaptureObstacle key_changes = {
	ERRCODE_FEATURE_NOT_SUPPORTED, "the statement changes the values of its key",
	"Consumers know the rows by their old keys, and would have to rebuild their copies."};

uint64
sum_of_keys(const Capture &capture)
{
	const int level = output_settings_fix();
	uint64 sum = 0;

	for (const Oid leaf : leaves_of(capture.source, AccessExclusiveLock))
	{
		Relation table = table_open(leaf, AccessExclusiveLock);
		RowFormat format;

		format.open(capture, table);
		each_row(table, [&](TupleTableSlot *row) { sum += row_key_hash(format.key, row); });
		table_close(table, NoLock);
	}
	output_settings_restore(level);
	return sum;
}

bool
may_change_keys(const Capture &capture, const AlterTableCmd *command)
{
	if (command->subtype != AT_AlterColumnType || (!names_have(capture.partition_by, command->name) &&
												   !names_have(primary_key_of(capture.source), command->name)))
		return false;

	const auto *column = (const ColumnDef *) command->def;
	const auto keeps_text = [](Oid type) {
		return type == INT2OID || type == INT4OID || type == INT8OID || type == TEXTOID || type == VARCHAROID;
	};

	return column->raw_default != nullptr || !keeps_text(LookupTypeNameOid(nullptr, column->typeName, true)) ||
		   !keeps_text(get_atttype(capture.source, get_attnum(capture.source, command->name)));
}

/* ---- partitions that come and go ---- */

/* pg_inherits also lists a partition that is being detached. */
bool
is_partition_of(Oid partition, Oid parent)
{
	return get_rel_relispartition(partition) && get_partition_parent(partition, true) == parent;
}

void
move_partition(Oid parent, Oid partition, char op)
{
	const LocalArray<Capture> captures = captures_of(parent);

	if (captures.count == 0)
		return;
	if (op == 'c')
		check_captures(captures);
	capture_settle_truncate_triggers(partition);
	for (const Capture &capture : captures)
		send_all_rows(capture, partition, op);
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
before_drop(const List *tables)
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
		for (const Capture &capture : captures_of(table))
			if (capture.source != table)
				send_all_rows(capture, table, 'd');
	}
}

/* ---- ALTER TABLE ---- */

struct KeySum
{
	Capture capture;
	uint64 sum;
};

/* Names are looked up before the statement, which may run code that changes what they mean. */
struct Alteration
{
	Oid table;
	Oid partition;
	bool was_attached;
	Oid new_parent;
	bool may_break;
	bool has_new_key;
	bool changes_owner;
	LocalArray<KeySum> keys;
};

Alteration
before_alter(AlterTableStmt *statement)
{
	Alteration change = {};
	const ListCell *cell;
	const auto lock = [&] {
		change.table = AlterTableLookupRelation(statement, AlterTableGetLockLevel(statement->cmds));
	};

	foreach (cell, statement->cmds)
	{
		const auto *command = (const AlterTableCmd *) lfirst(cell);

		switch (command->subtype)
		{
			case AT_DropColumn:
			case AT_DropConstraint:
			case AT_SetUnLogged:
			case AT_AddOf:
				lock();
				change.may_break = true;
				break;
			case AT_AddConstraint:
				change.has_new_key |= ((const Constraint *) command->def)->contype == CONSTR_PRIMARY;
				break;
			case AT_ChangeOwner:
				lock();
				change.changes_owner = true;
				break;
			case AT_AddInherit:
				change.new_parent = table_named((const RangeVar *) command->def);
				break;
			case AT_AlterColumnType:
				lock();
				change.may_break = true;
				/* no rule about types could tell what USING does, so compare the keys before and after */
				for (const Capture &capture : captures_affected(change.table))
					if (may_change_keys(capture, command))
						change.keys.append({capture, sum_of_keys(capture)});
				break;
			case AT_AttachPartition:
			case AT_DetachPartition:
			case AT_DetachPartitionFinalize:
				lock();
				change.partition = table_named(((const PartitionCmd *) command->def)->name);
				change.was_attached = is_partition_of(change.partition, change.table);
				if (command->subtype == AT_AttachPartition && !change.was_attached)
					for (const Capture &capture : captures_of(change.table))
						capture_check_partitions(capture, change.partition);
				break;
			default:
				break;
		}
	}
	return change;
}

void
after_alter(const Alteration &change)
{
	if (change.may_break)
		check_captures(captures_affected(change.table));
	if (change.has_new_key)
		for (const Capture &capture : captures_of(change.table))
			capture_note_key(capture);
	if (OidIsValid(change.new_parent))
		check_captures(captures_of(change.new_parent));
	if (change.changes_owner)
		for (const Capture &capture : captures_of(change.table))
			capture_check_sender(capture).raise_if_any(capture);
	if (is_partition_of(change.partition, change.table) != change.was_attached)
		move_partition(change.table, change.partition, change.was_attached ? 'd' : 'c');
	for (const auto &[capture, sum] : change.keys)
		if (sum_of_keys(capture) != sum)
			key_changes.raise_if_any(capture);
}

/* ---- other statements ---- */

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

void
after_rename(const RenameStmt *statement)
{
	for (Capture &capture : captures_affected(table_named(statement->relation)))
	{
		const char *stored = capture_options_text(capture);

		/* the old name stays, since a migration may give it to the column that replaces this one */
		if (names_have(capture.columns, statement->subname) && !names_have(capture.columns, statement->newname))
			capture.columns.append(statement->newname);
		for (const char *&name : capture.partition_by)
			if (strcmp(name, statement->subname) == 0)
				name = statement->newname;
		if (strcmp(capture_options_text(capture), stored) != 0)
			capture_store(capture);
	}
}

/* A new label is a new key for each row that has it. */
void
after_relabel(const AlterEnumStmt *statement)
{
	const Oid type = typenameTypeId(nullptr, makeTypeNameFromNameList(statement->typeName));

	for (const Capture &capture : captures_all())
	{
		/* ALTER TYPE locks no table, so this one may be gone */
		Relation table = try_table_open(capture.source, AccessShareLock);

		if (table == nullptr)
			continue;
		for (const Names &names : {capture.partition_by, primary_key_of(capture.source)})
			for (const char *name : names)
				if (const Oid own = get_atttype(capture.source, get_attnum(capture.source, name));
					OidIsValid(own) && getBaseType(own) == type)
					key_changes.raise_if_any(capture);
		table_close(table, AccessShareLock);
	}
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

/* A restore creates these triggers by SQL. They push with the owner's rights, so the privilege TRIGGER is not enough. */
void
check_new_trigger(ObjectAccessType access, Oid class_id, Oid trigger)
{
	if (access != OAT_POST_CREATE || class_id != TriggerRelationId)
		return;
	if (const Capture capture = capture_of_trigger(trigger, SnapshotSelf); capture.trigger == trigger)
		check_table_owner(capture.source);
}

bool
is_about_tables(const Node *statement)
{
	return IsA(statement, AlterTableStmt) || IsA(statement, CreateStmt) || IsA(statement, CreateForeignTableStmt) ||
		   IsA(statement, DropStmt) || IsA(statement, DropOwnedStmt) || IsA(statement, ReassignOwnedStmt) ||
		   (IsA(statement, AlterEnumStmt) && ((const AlterEnumStmt *) statement)->oldVal != nullptr) ||
		   (IsA(statement, CreateExtensionStmt) &&
			strcmp(((const CreateExtensionStmt *) statement)->extname, "queen_cluster") == 0) ||
		   (IsA(statement, RenameStmt) && ((const RenameStmt *) statement)->renameType == OBJECT_COLUMN);
}

} // namespace

extern "C"
{
static void
queen_table_changes(PlannedStmt *planned, const char *query, bool read_only_tree, ProcessUtilityContext context,
					ParamListInfo params, QueryEnvironment *environment, DestReceiver *dest,
					QueryCompletion *completion)
{
	const bool matters = is_about_tables(planned->utilityStmt) && !XactReadOnly && OidIsValid(capture_function());
	/* the server may scribble on the original */
	Node *statement = matters ? (Node *) copyObjectImpl(planned->utilityStmt) : nullptr;
	Alteration change = {};

	if (matters && IsA(statement, AlterTableStmt))
		change = before_alter((AlterTableStmt *) statement);
	else if (matters && IsA(statement, DropStmt))
		before_drop(tables_dropped((const DropStmt *) statement));
	else if (matters && IsA(statement, DropOwnedStmt))
		before_drop(captured_tables_with(Anum_pg_class_relowner, roleSpecsToIds(((DropOwnedStmt *) statement)->roles)));
	next_table_hook(planned, query, read_only_tree, context, params, environment, dest, completion);
	if (!matters || IsA(statement, DropStmt) || IsA(statement, DropOwnedStmt))
		return;
	CommandCounterIncrement();
	/* DETACH PARTITION CONCURRENTLY ends in another transaction, which has no snapshot */
	PushActiveSnapshot(GetLatestSnapshot());
	if (IsA(statement, AlterTableStmt))
		after_alter(change);
	else if (IsA(statement, RenameStmt))
		after_rename((const RenameStmt *) statement);
	else if (IsA(statement, AlterEnumStmt))
		after_relabel((const AlterEnumStmt *) statement);
	else if (IsA(statement, ReassignOwnedStmt))
		after_reassign((const ReassignOwnedStmt *) statement);
	else if (IsA(statement, CreateExtensionStmt))
		check_captures(captures_all());
	else
		after_create((const CreateStmt *) statement);
	PopActiveSnapshot();
}
}

void
table_changes_init()
{
	object_changes_listen(check_new_trigger);
	next_table_hook = ProcessUtility_hook != nullptr ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = queen_table_changes;
}

} // namespace queen
