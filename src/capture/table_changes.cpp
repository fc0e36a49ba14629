/*
 * table_changes.cpp: the hook on utility statements. See table_changes.h.
 *
 * Raises, to refuse a statement. Locks: what the statement locks, in some cases before it does. Runs in every process
 * that runs statements.
 */
#include "capture/table_changes.h"

#include <utility>

#include "capture/keys.h"
#include "capture/notes.h"
#include "capture/sender.h"
#include "capture/shape.h"
#include "server/object_changes.h"

namespace queen
{

namespace
{

/* Writers wait so long at most for the consumers of a type that changes. */
constexpr int64 max_wait_for_groups = 2 * USECS_PER_SEC;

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

/* ---- the captures that a statement may affect ---- */

struct KeySum
{
	Capture capture;
	uint64 sum;
};

struct EndedCapture
{
	Capture capture;
	const char *table;
};

/* Names are looked up before the statement, which may run code that changes what they mean. */
struct Change
{
	MemoryContext memory;
	bool renames;
	LocalArray<CaptureShape> shapes;
	LocalArray<EndedCapture> ended;

	/* ALTER TABLE */
	Oid table;
	Oid partition;
	bool was_attached;
	Oid new_parent;
	bool has_new_key;
	bool changes_owner;
	Names triggers_off; /* that are or were disabled */
	Names computed;
	LocalArray<KeySum> keys;
};

/* Of the innermost statement, for the hook on objects. */
constinit Change *running_change = nullptr;

/* In the middle of a cascade, the table's key may be gone already. */
void
watch_capture(Change *change, const Capture &capture, bool by_type, bool is_cascade = false)
{
	for (CaptureShape &shape : change->shapes)
		if (shape.capture.trigger == capture.trigger)
		{
			shape.uses_changed_type |= by_type;
			return;
		}

	CaptureShape shape = shape_of(capture);

	if (shape.columns.count == 0)
		return;
	shape.uses_changed_type = by_type;
	shape.is_sound = is_cascade || capture_check_table(capture).message == nullptr;
	if (change->renames && capture.where != nullptr && condition_error(capture) == nullptr)
	{
		shape.condition = condition_parse(capture, capture.source);
		shape.condition_text = condition_print(capture.source, shape.condition);
	}
	change->shapes.append(shape);
}

void
watch_users_of_type(Change *change, Oid type, bool is_cascade = false)
{
	const ListCell *cell;

	foreach (cell, tables_using_type(type))
		for (const Capture &capture : captures_of(lfirst_oid(cell)))
			watch_capture(change, capture, true, is_cascade);
}

/* It may also be a composite type, or serve as one. */
void
watch_table(Change *change, Oid table)
{
	for (const Capture &capture : captures_affected(table))
		watch_capture(change, capture, false);
	watch_users_of_type(change, get_rel_type_id(table));
}

/* A condition may name any type or function, and a schema is a part of its tables' names. */
void
watch_names(Change *change, const char *schema)
{
	for (const Capture &capture : captures_all())
		if (capture.where != nullptr || is_same_text(schema, get_namespace_name(get_rel_namespace(capture.source))))
			watch_capture(change, capture, false);
}

/* The server is about to drop an object, which the statement need not have named. */
void
watch_dropped(Change *change, Oid class_id, Oid object)
{
	MemoryContext caller = MemoryContextSwitchTo(change->memory);

	if (class_id == RelationRelationId)
	{
		for (const Capture &capture : captures_of(object))
			if (capture.source == object)
				watch_capture(change, capture, false, true);
		watch_users_of_type(change, get_rel_type_id(object), true);
	}
	else if (class_id == TriggerRelationId)
		if (const Capture capture = capture_of_trigger(object); capture.trigger == object)
			change->ended.append({capture, table_name(capture.source)});
	MemoryContextSwitchTo(caller);
}

/* Of the rows that meet the condition. */
uint64
sum_of_keys(Capture capture)
{
	capture.renamed = {};

	const int level = output_settings_fix();
	uint64 sum = 0;

	for (const Oid leaf : leaves_of(capture.source, AccessExclusiveLock))
	{
		Relation table = table_open(leaf, AccessExclusiveLock);
		RowFormat format;
		RowFilter filter;

		format.open(capture, table);
		filter.open(capture, table);
		each_row(table, [&](TupleTableSlot *row) { sum += filter.passes(row) ? row_key_hash(format.key, row) : 0; });
		table_close(table, NoLock);
	}
	output_settings_restore(level);
	return sum;
}

void
follow_change(const Change &change)
{
	const core::Micros wait_until = monotonic_now() + max_wait_for_groups;

	for (const CaptureShape &shape : change.shapes)
	{
		LockRelationOid(shape.capture.source, AccessShareLock);

		Capture capture = capture_of_trigger(shape.capture.trigger);

		if (!OidIsValid(capture.trigger))
			continue;
		shape_follow_names(shape, &capture);
		if (shape.is_sound)
			capture_check_table(capture).raise_if_any(capture);
		for (const KeySum &keys : change.keys)
			if (keys.capture.trigger == capture.trigger && sum_of_keys(capture) != keys.sum)
				key_changes.raise_if_any(capture);
		shape_follow_values(shape, capture, change.computed, wait_until);
	}
	for (const auto &[capture, table] : change.ended)
		gap_note(capture, psprintf(get_rel_name(capture.source) == nullptr ? "table %s was dropped"
																		   : "a trigger of table %s was dropped",
								   table));
}

/* ---- new values for a key ---- */

/* Frameworks write USING even where it only casts the column to its new type. */
bool
computes_column(const AlterTableCmd *command)
{
	const auto *column = command->subtype == AT_AlterColumnType ? (const ColumnDef *) command->def : nullptr;
	const Node *value = column != nullptr ? column->raw_default : nullptr;

	if (value == nullptr)
		return sets_expression(command);
	if (IsA(value, TypeCast) && equal(((const TypeCast *) value)->typeName, column->typeName))
		value = ((const TypeCast *) value)->arg;
	return !IsA(value, ColumnRef) || !equal(((const ColumnRef *) value)->fields, list_make1(makeString(command->name)));
}

/* A later command of the statement may hide that from the catalog. */
const char *
added_column_with_default(const AlterTableCmd *command)
{
	const auto *column = command->subtype == AT_AddColumn ? (const ColumnDef *) command->def : nullptr;
	const ListCell *cell;

	foreach (cell, column != nullptr ? column->constraints : NIL)
		if (const auto *rule = (const Constraint *) lfirst(cell);
			rule->contype == CONSTR_DEFAULT &&
			!(IsA(rule->raw_expr, A_Const) && ((const A_Const *) rule->raw_expr)->isnull))
			return column->colname;
	return nullptr;
}

bool
may_change_keys(const CaptureShape &shape, const AlterTableCmd *command)
{
	const Capture &capture = shape.capture;
	const bool is_retyped = command->subtype == AT_AlterColumnType;

	if (!shape.is_sound || shape.uses_changed_type ||
		!(is_retyped || sets_expression(command) || command->subtype == AT_DropColumn))
		return false;
	if (condition_reads(capture, command->name))
		return true;
	if (command->subtype == AT_DropColumn ||
		(!names_have(capture.partition_by, command->name) && !names_have(key_of(capture), command->name)))
		return false;
	if (computes_column(command))
		return true;

	const auto *column = (const ColumnDef *) command->def;
	const Oid from = get_atttype(capture.source, get_attnum(capture.source, command->name));
	const Oid to = LookupTypeNameOid(nullptr, column->typeName, true);
	/* a cast to varchar(n) cuts a value short */
	const bool keeps_all = is_text_type(to) && (column->raw_default == nullptr || column->typeName->typmods == NIL);

	return is_integer_type(from) ? !is_integer_type(to) && !keeps_all : !is_text_type(from) || !keeps_all;
}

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

/* Tools turn all triggers off to skip foreign keys, and mean no capture by that. So the statement gains commands. */
void
keep_triggers_on(Change *change, AlterTableStmt *statement)
{
	const TableTriggers triggers = triggers_on(change->table);
	List *added = NIL;

	for (const Names &names : {triggers.enabled, triggers.disabled})
		for (const char *name : names)
		{
			bool is_off = names_have(triggers.disabled, name);
			bool is_touched = false;
			const ListCell *cell;

			if (is_off)
				change->triggers_off.append(name);
			foreach (cell, statement->cmds)
			{
				const auto *command = (const AlterTableCmd *) lfirst(cell);
				const AlterTableType type = command->subtype;
				const bool is_named = is_same_text(command->name, name);

				is_touched |= type == AT_DisableTrigAll || type == AT_DisableTrigUser;
				if (is_named && (type == AT_DisableTrig || type == AT_EnableReplicaTrig))
				{
					change->triggers_off.append(name);
					is_off = true;
				}
				else if (type == AT_EnableTrigAll || type == AT_EnableTrigUser || (is_named && type == AT_EnableTrig))
				{
					is_off = false;
					is_touched = true;
				}
			}
			if (is_off || !is_touched)
				continue;

			AlterTableCmd *command = makeNode(AlterTableCmd);

			command->subtype = AT_EnableAlwaysTrig;
			command->name = pstrdup(name);
			added = lappend(added, command);
		}
	statement->cmds = list_concat(statement->cmds, added);
}

void
before_alter(Change *change, AlterTableStmt *statement)
{
	const LOCKMODE mode = AlterTableGetLockLevel(statement->cmds);
	const ListCell *cell;

	change->table = AlterTableLookupRelation(statement, mode);
	if (mode == AccessExclusiveLock)
		watch_table(change, change->table);
	if (mode >= ShareRowExclusiveLock)
		keep_triggers_on(change, statement);
	foreach (cell, statement->cmds)
	{
		const auto *command = (const AlterTableCmd *) lfirst(cell);

		if (computes_column(command))
			change->computed.append(command->name);
		if (const char *added = added_column_with_default(command))
			change->computed.append(added);
		/* no rule about types could tell what USING does, so compare the keys before and after */
		for (const CaptureShape &shape : change->shapes)
			if (may_change_keys(shape, command))
				change->keys.append({shape.capture, sum_of_keys(shape.capture)});
		switch (command->subtype)
		{
			case AT_AddConstraint:
				change->has_new_key |= ((const Constraint *) command->def)->contype == CONSTR_PRIMARY;
				break;
			case AT_ChangeOwner:
				change->changes_owner = true;
				break;
			case AT_AddInherit:
				change->new_parent = table_named((const RangeVar *) command->def);
				break;
			case AT_AttachPartition:
			case AT_DetachPartition:
			case AT_DetachPartitionFinalize:
				change->partition = table_named(((const PartitionCmd *) command->def)->name);
				change->was_attached = is_partition_of(change->partition, change->table);
				if (command->subtype == AT_AttachPartition && !change->was_attached)
					for (const Capture &capture : captures_of(change->table))
						capture_check_partitions(capture, change->partition);
				break;
			default:
				break;
		}
	}
}

void
after_alter(const Change &change)
{
	for (const Capture &capture : captures_of(change.table))
	{
		if (change.has_new_key)
			capture_note_key(capture);
		if (change.changes_owner)
			capture_check_sender(capture).raise_if_any(capture);
		if (names_have(change.triggers_off, capture.trigger_name) ||
			(capture.has("truncate") && names_have(change.triggers_off, triggers_on(change.table).truncate_name)))
			gap_note(capture, psprintf("a trigger of table %s was disabled", table_name(capture.source)));
	}
	if (OidIsValid(change.new_parent))
		check_captures(captures_of(change.new_parent));
	if (is_partition_of(change.partition, change.table) != change.was_attached)
		move_partition(change.table, change.partition, change.was_attached ? 'd' : 'c');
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

bool
condition_may_name(ObjectType type)
{
	return type == OBJECT_SCHEMA || type == OBJECT_TYPE || type == OBJECT_DOMAIN || type == OBJECT_COLLATION ||
		   type == OBJECT_EXTENSION || type == OBJECT_FUNCTION || type == OBJECT_ROUTINE || type == OBJECT_OPERATOR;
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
		const Oid table = table_named(makeRangeVarFromNameList(list_delete_last(names)));

		for (const Capture &capture : captures_of(table))
			if (capture.has("truncate") && strcmp(triggers_on(table).truncate_name, trigger) == 0)
				change->ended.append({capture, table_name(capture.source)});
	}
	before_drop(tables_dropped(statement));
}

void
before_rename(Change *change, const RangeVar *relation, ObjectType type, const char *old_name)
{
	change->renames = true;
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
		before_drop(captured_tables_with(Anum_pg_class_relowner, roleSpecsToIds(((DropOwnedStmt *) statement)->roles)));
	else if (const auto *rename = (const RenameStmt *) statement; IsA(statement, RenameStmt))
		before_rename(change, rename->relation, rename->renameType, rename->subname);
	else if (const auto *move = (const AlterObjectSchemaStmt *) statement; IsA(statement, AlterObjectSchemaStmt))
		before_rename(change, move->relation, move->objectType, "");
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

extern "C"
{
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
}

void
table_changes_init()
{
	object_changes_listen(notice_object);
	next_table_hook = ProcessUtility_hook != nullptr ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = queen_table_changes;
}

} // namespace queen
