/*
 * altered_tables.cpp: triggers, foreign keys, checks and columns that users have added. See added.h.
 *
 * Raises. Runs user code, which may take any lock. Runs in backends and workers.
 */
#include "server/altered_tables.h"

#include "server/relations.h"
#include "server/xact.h"

namespace queen
{

namespace
{

constinit bool written_in_flush = false;

/* Functions need an active snapshot, and a flush has none. */
bool
push_snapshot()
{
	if (ActiveSnapshotSet())
		return false;
	PushActiveSnapshot(GetTransactionSnapshot());
	return true;
}

void
pop_snapshot(bool pushed)
{
	if (pushed)
		PopActiveSnapshot();
}

/* Remove the extension's triggers, and defer AFTER triggers unless at_once is set. */
void
filter_triggers(const Added *added, bool at_once)
{
	TriggerDesc *desc = added->rri->ri_TrigDesc;
	int kept = 0;

	for (int i = 0; desc != nullptr && i < desc->numtriggers; i++)
	{
		Trigger *trigger = &desc->triggers[i];

		if (trigger->tgenabled == TRIGGER_DISABLED || is_own_trigger(added->table, trigger))
			continue;
		if (trigger->tgoldtable != nullptr || trigger->tgnewtable != nullptr)
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("trigger \"%s\" of table \"%s\" has transition tables, which queen does not fill",
								   trigger->tgname, RelationGetRelationName(added->table)),
							errhint("Create it FOR EACH ROW, or drop it.")));
		/* we write all columns, so UPDATE OF always matches */
		trigger->tgnattr = 0;
		if (!at_once && TRIGGER_FOR_AFTER(trigger->tgtype))
			trigger->tgdeferrable = trigger->tginitdeferred = true;
		desc->triggers[kept++] = *trigger;
	}
	if (kept > 0)
		desc->numtriggers = kept;
	else
		added->rri->ri_TrigDesc = nullptr;
}

/* Rules rewrite statements, and we run none. They are enabled and disabled with the same codes as triggers. */
void
refuse_rules(const Added *added, CmdType command)
{
	const RuleLock *rules = added->table->rd_rules;

	for (int i = 0; rules != nullptr && i < rules->numLocks; i++)
		if (rules->rules[i]->event == command && rules->rules[i]->enabled != TRIGGER_DISABLED)
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("table \"%s\" has a rule, which queen cannot apply", RelationGetRelationName(added->table)),
					 errhint("Replace the rule with a trigger.")));
}

void
find_defaults(Added *added)
{
	TupleDesc desc = RelationGetDescr(added->table);

	added->defaults = (ExprState **) palloc0(sizeof(ExprState *) * (Size) desc->natts);
	for (int i = added->columns; i < desc->natts; i++)
	{
		const FormData_pg_attribute *column = TupleDescAttr(desc, i);
		Node *value = nullptr;

		if (!column->attisdropped && column->attgenerated == '\0')
			value = build_column_default(added->table, i + 1);
		if (value != nullptr)
			added->defaults[i] = ExecInitExpr(expression_planner((Expr *) value), nullptr);
	}
}

/* A trigger's function has returned null. */
bool
skip(const Added *added)
{
	if (!is_table(added->table, Table::dead_letters))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("a trigger of table \"%s\" prevented queen from writing a row",
							   RelationGetRelationName(added->table)),
						errhint("Make the BEFORE trigger return the row, or drop it.")));
	return false;
}

bool
has(const Added *added, bool TriggerDesc::*kind)
{
	return added->rri->ri_TrigDesc != nullptr && added->rri->ri_TrigDesc->*kind;
}

void
check_row(Added *added, TupleTableSlot *slot, CmdType command)
{
	const TupleConstr *constraints = RelationGetDescr(added->table)->constr;

	slot->tts_tableOid = RelationGetRelid(added->table);
	if (constraints == nullptr)
		return;
	if (constraints->has_generated_stored)
		ExecComputeStoredGenerated(added->rri, added->estate, slot, command);
	ExecConstraints(added->rri, slot, added->estate);
}

/* Each change is a statement of its own. */
void
before_statement(Added *added, void (*run)(EState *estate, ResultRelInfo *rri))
{
	AfterTriggerBeginQuery();
	run(added->estate, added->rri);
	AfterTriggerEndQuery(added->estate);
}

void
end_statement(Added *added)
{
	/* immediate triggers (after SET CONSTRAINTS, or of dead letters) must see the change */
	CommandCounterIncrement();
	AfterTriggerEndQuery(added->estate);
	written_in_flush |= transaction_flushing();
}

} // namespace

Added *
added_open(Relation table, EState *estate, ResultRelInfo *rri, int columns)
{
	MemoryContext caller = MemoryContextSwitchTo(estate->es_query_cxt);
	Added *added = (Added *) palloc0(sizeof(Added));

	added->table = table;
	added->estate = estate;
	added->rri = rri;
	added->columns = columns;
	filter_triggers(added, is_table(table, Table::dead_letters) && columns == 0 && !transaction_flushing());
	if (columns > 0)
		find_defaults(added);
	added->old = table_slot_create(table, &estate->es_tupleTable);
	/* immediate triggers look for it there */
	estate->es_opened_result_relations = lappend(estate->es_opened_result_relations, rri);
	MemoryContextSwitchTo(caller);
	return added;
}

void
added_close(Added *added)
{
	ListCell *cell;

	/* tables that immediate triggers opened through a foreign key */
	foreach (cell, added->estate->es_trig_target_relations)
		table_close(((ResultRelInfo *) lfirst(cell))->ri_RelationDesc, NoLock);
	added->estate->es_trig_target_relations = NIL;
	ExecResetTupleTable(added->estate->es_tupleTable, false);
}

bool
added_before_insert(Added *added, TupleTableSlot *slot)
{
	ExprContext *context = GetPerTupleExprContext(added->estate);
	const bool pushed = push_snapshot();
	bool wanted;

	refuse_rules(added, CMD_INSERT);
	for (int i = added->columns; i < RelationGetDescr(added->table)->natts; i++)
	{
		const FormData_pg_attribute *column = TupleDescAttr(RelationGetDescr(added->table), i);

		if (added->defaults[i] != nullptr)
			slot->tts_values[i] = ExecEvalExprSwitchContext(added->defaults[i], context, &slot->tts_isnull[i]);
		else if (!column->attisdropped && column->attgenerated == '\0' &&
				 get_typtype(column->atttypid) == TYPTYPE_DOMAIN)
			domain_check((Datum) 0, true, column->atttypid, nullptr, context->ecxt_per_tuple_memory);
	}
	before_statement(added, ExecBSInsertTriggers);
	wanted = !has(added, &TriggerDesc::trig_insert_before_row) ||
			 ExecBRInsertTriggers(added->estate, added->rri, slot) || skip(added);
	if (wanted)
		check_row(added, slot, CMD_INSERT);
	pop_snapshot(pushed);
	return wanted;
}

void
added_after_insert(Added *added, TupleTableSlot *slot, List *recheck)
{
	const bool pushed = push_snapshot();

	AfterTriggerBeginQuery();
	ExecARInsertTriggers(added->estate, added->rri, slot, recheck, nullptr);
	ExecASInsertTriggers(added->estate, added->rri, nullptr);
	end_statement(added);
	pop_snapshot(pushed);
}

bool
added_before_update(Added *added, ItemPointer tid, TupleTableSlot *slot)
{
	TupleDesc desc = RelationGetDescr(added->table);
	const bool pushed = push_snapshot();
	bool wanted;

	refuse_rules(added, CMD_UPDATE);
	if (!table_tuple_fetch_row_version(added->table, tid, SnapshotAny, added->old))
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("could not read a row that is updated in table \"%s\"",
																RelationGetRelationName(added->table))));
	slot_getallattrs(added->old);
	for (int i = added->columns; i < desc->natts; i++)
	{
		slot->tts_values[i] = added->old->tts_values[i];
		slot->tts_isnull[i] = added->old->tts_isnull[i];
	}
	before_statement(added, ExecBSUpdateTriggers);
	/* the trigger manager locks the row again, and this transaction may have written it */
	added->estate->es_output_cid = GetCurrentCommandId(true);
	wanted = !has(added, &TriggerDesc::trig_update_before_row) ||
			 exec_before_update(added->estate, added->rri, tid, slot) || skip(added);
	if (wanted)
		check_row(added, slot, CMD_UPDATE);
	pop_snapshot(pushed);
	return wanted;
}

void
added_after_update(Added *added, ItemPointer tid, TupleTableSlot *slot, List *recheck)
{
	const bool pushed = push_snapshot();

	AfterTriggerBeginQuery();
	ExecARUpdateTriggers(added->estate, added->rri, nullptr, nullptr, tid, nullptr, slot, recheck, nullptr, false);
	ExecASUpdateTriggers(added->estate, added->rri, nullptr);
	end_statement(added);
	pop_snapshot(pushed);
}

bool
added_before_delete(Added *added, ItemPointer tid)
{
	const bool pushed = push_snapshot();
	bool wanted;

	refuse_rules(added, CMD_DELETE);
	before_statement(added, ExecBSDeleteTriggers);
	added->estate->es_output_cid = GetCurrentCommandId(true);
	wanted = !has(added, &TriggerDesc::trig_delete_before_row) || exec_before_delete(added->estate, added->rri, tid) ||
			 skip(added);
	pop_snapshot(pushed);
	return wanted;
}

void
added_after_delete(Added *added, ItemPointer tid)
{
	const bool pushed = push_snapshot();

	AfterTriggerBeginQuery();
	ExecARDeleteTriggers(added->estate, added->rri, tid, nullptr, nullptr, false);
	ExecASDeleteTriggers(added->estate, added->rri, nullptr);
	end_statement(added);
	pop_snapshot(pushed);
}

void
added_fire(bool prepare)
{
	if (!written_in_flush)
		return;
	CommandCounterIncrement();
	/* as the server does: a trigger may leave a cursor open */
	do
		AfterTriggerFireDeferred();
	while (PreCommit_Portals(prepare));
	written_in_flush = false;
}

} // namespace queen
