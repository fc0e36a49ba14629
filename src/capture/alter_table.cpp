/*
 * alter_table.cpp: see table_changes.h.
 *
 * Raises, to refuse a statement. Locks: what the statement locks, before it does. Runs in backends.
 */
#include "capture/table_changes.h"

#include "capture/keys.h"
#include "capture/notes.h"
#include "capture/sender.h"

namespace queen
{

namespace
{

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

} // namespace

void
before_alter(Change *change, AlterTableStmt *statement)
{
	const LOCKMODE mode = AlterTableGetLockLevel(statement->cmds);
	const ListCell *cell;

	if (mode == AccessExclusiveLock)
		lock_users_of_row_type(table_named(statement->relation));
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

} // namespace queen
