/*
 * altered_tables.cpp: triggers, foreign keys, checks and columns that users have added. See altered_tables.h.
 *
 * Raises. Runs user code, which may take any lock. Runs in backends and workers.
 */
#include "server/tables/altered_tables.h"

#include "server/calls/errors.h"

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
filter_triggers(const AlteredTable *altered, bool at_once)
{
	TriggerDesc *desc = altered->rri->ri_TrigDesc;
	int kept = 0;

	for (int i = 0; desc != nullptr && i < desc->numtriggers; i++)
	{
		Trigger *trigger = &desc->triggers[i];

		if (trigger->tgenabled == TRIGGER_DISABLED || is_own_trigger(altered->table, trigger))
			continue;
		if (trigger->tgoldtable != nullptr || trigger->tgnewtable != nullptr)
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("trigger \"%s\" of table \"%s\" has transition tables, which queen does not fill",
								   trigger->tgname, RelationGetRelationName(altered->table)),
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
		altered->rri->ri_TrigDesc = nullptr;
}

/* Rules rewrite statements, and we run none. They are enabled and disabled with the same codes as triggers. */
void
refuse_rules(const AlteredTable *altered, CmdType command)
{
	const RuleLock *rules = altered->table->rd_rules;

	for (int i = 0; rules != nullptr && i < rules->numLocks; i++)
		if (rules->rules[i]->event == command && rules->rules[i]->enabled != TRIGGER_DISABLED)
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("table \"%s\" has a rule, which queen cannot apply",
								   RelationGetRelationName(altered->table)),
							errhint("Replace the rule with a trigger.")));
}

void
find_defaults(AlteredTable *altered)
{
	TupleDesc desc = RelationGetDescr(altered->table);

	altered->defaults = (ExprState **) palloc0(sizeof(ExprState *) * (Size) desc->natts);
	for (int i = altered->columns; i < desc->natts; i++)
	{
		const FormData_pg_attribute *column = TupleDescAttr(desc, i);
		Node *value = nullptr;

		if (!column->attisdropped && column->attgenerated == '\0')
			value = build_column_default(altered->table, i + 1);
		if (value != nullptr)
			altered->defaults[i] = ExecInitExpr(expression_planner((Expr *) value), nullptr);
	}
}

/* A trigger's function has returned null. */
bool
skip(const AlteredTable *altered)
{
	if (!is_table(altered->table, Table::dead_letters))
		raise_wrong_state(errmsg("a trigger of table \"%s\" prevented queen from writing a row",
								 RelationGetRelationName(altered->table)),
						  errhint("Make the BEFORE trigger return the row, or drop it."));
	return false;
}

bool
has(const AlteredTable *altered, bool TriggerDesc::*kind)
{
	return altered->rri->ri_TrigDesc != nullptr && altered->rri->ri_TrigDesc->*kind;
}

void
check_row(AlteredTable *altered, TupleTableSlot *slot, CmdType command)
{
	const TupleConstr *constraints = RelationGetDescr(altered->table)->constr;

	slot->tts_tableOid = RelationGetRelid(altered->table);
	if (constraints == nullptr)
		return;
	if (constraints->has_generated_stored)
		ExecComputeStoredGenerated(altered->rri, altered->estate, slot, command);
	ExecConstraints(altered->rri, slot, altered->estate);
}

/* Each change is a statement of its own. */
void
before_statement(AlteredTable *altered, void (*run)(EState *estate, ResultRelInfo *rri))
{
	AfterTriggerBeginQuery();
	run(altered->estate, altered->rri);
	AfterTriggerEndQuery(altered->estate);
}

void
end_statement(AlteredTable *altered)
{
	/* immediate triggers (after SET CONSTRAINTS, or of dead letters) must see the change */
	CommandCounterIncrement();
	AfterTriggerEndQuery(altered->estate);
	written_in_flush |= transaction_flushing();
}

} // namespace

AlteredTable *
altered_open(Relation table, EState *estate, ResultRelInfo *rri, int columns)
{
	MemoryContext caller = MemoryContextSwitchTo(estate->es_query_cxt);
	AlteredTable *altered = (AlteredTable *) palloc0(sizeof(AlteredTable));

	altered->table = table;
	altered->estate = estate;
	altered->rri = rri;
	altered->columns = columns;
	filter_triggers(altered, is_table(table, Table::dead_letters) && columns == 0 && !transaction_flushing());
	if (columns > 0)
		find_defaults(altered);
	altered->old = table_slot_create(table, &estate->es_tupleTable);
	/* immediate triggers look for it there */
	estate->es_opened_result_relations = lappend(estate->es_opened_result_relations, rri);
	MemoryContextSwitchTo(caller);
	return altered;
}

void
altered_close(AlteredTable *altered)
{
	ListCell *cell;

	/* tables that immediate triggers opened through a foreign key */
	foreach (cell, altered->estate->es_trig_target_relations)
		table_close(((ResultRelInfo *) lfirst(cell))->ri_RelationDesc, NoLock);
	altered->estate->es_trig_target_relations = NIL;
	ExecResetTupleTable(altered->estate->es_tupleTable, false);
}

bool
altered_before_insert(AlteredTable *altered, TupleTableSlot *slot)
{
	ExprContext *context = GetPerTupleExprContext(altered->estate);
	const bool pushed = push_snapshot();
	bool wanted;

	refuse_rules(altered, CMD_INSERT);
	for (int i = altered->columns; i < RelationGetDescr(altered->table)->natts; i++)
	{
		const FormData_pg_attribute *column = TupleDescAttr(RelationGetDescr(altered->table), i);

		if (altered->defaults[i] != nullptr)
			slot->tts_values[i] = ExecEvalExprSwitchContext(altered->defaults[i], context, &slot->tts_isnull[i]);
		else if (!column->attisdropped && column->attgenerated == '\0' &&
				 get_typtype(column->atttypid) == TYPTYPE_DOMAIN)
			domain_check((Datum) 0, true, column->atttypid, nullptr, context->ecxt_per_tuple_memory);
	}
	before_statement(altered, ExecBSInsertTriggers);
	wanted = !has(altered, &TriggerDesc::trig_insert_before_row) ||
			 ExecBRInsertTriggers(altered->estate, altered->rri, slot) || skip(altered);
	if (wanted)
		check_row(altered, slot, CMD_INSERT);
	pop_snapshot(pushed);
	return wanted;
}

void
altered_after_insert(AlteredTable *altered, TupleTableSlot *slot, List *recheck)
{
	const bool pushed = push_snapshot();

	AfterTriggerBeginQuery();
	ExecARInsertTriggers(altered->estate, altered->rri, slot, recheck, nullptr);
	ExecASInsertTriggers(altered->estate, altered->rri, nullptr);
	end_statement(altered);
	pop_snapshot(pushed);
}

bool
altered_before_update(AlteredTable *altered, ItemPointer tid, TupleTableSlot *slot)
{
	TupleDesc desc = RelationGetDescr(altered->table);
	const bool pushed = push_snapshot();
	bool wanted;

	refuse_rules(altered, CMD_UPDATE);
	if (!table_tuple_fetch_row_version(altered->table, tid, SnapshotAny, altered->old))
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("could not read a row that is updated in table \"%s\"",
																RelationGetRelationName(altered->table))));
	slot_getallattrs(altered->old);
	for (int i = altered->columns; i < desc->natts; i++)
	{
		slot->tts_values[i] = altered->old->tts_values[i];
		slot->tts_isnull[i] = altered->old->tts_isnull[i];
	}
	before_statement(altered, ExecBSUpdateTriggers);
	/* the trigger manager locks the row again, and this transaction may have written it */
	altered->estate->es_output_cid = GetCurrentCommandId(true);
	wanted = !has(altered, &TriggerDesc::trig_update_before_row) ||
			 exec_before_update(altered->estate, altered->rri, tid, slot) || skip(altered);
	if (wanted)
		check_row(altered, slot, CMD_UPDATE);
	pop_snapshot(pushed);
	return wanted;
}

void
altered_after_update(AlteredTable *altered, ItemPointer tid, TupleTableSlot *slot, List *recheck)
{
	const bool pushed = push_snapshot();

	AfterTriggerBeginQuery();
	ExecARUpdateTriggers(altered->estate, altered->rri, nullptr, nullptr, tid, nullptr, slot, recheck, nullptr, false);
	ExecASUpdateTriggers(altered->estate, altered->rri, nullptr);
	end_statement(altered);
	pop_snapshot(pushed);
}

bool
altered_before_delete(AlteredTable *altered, ItemPointer tid)
{
	const bool pushed = push_snapshot();
	bool wanted;

	refuse_rules(altered, CMD_DELETE);
	before_statement(altered, ExecBSDeleteTriggers);
	altered->estate->es_output_cid = GetCurrentCommandId(true);
	wanted = !has(altered, &TriggerDesc::trig_delete_before_row) ||
			 exec_before_delete(altered->estate, altered->rri, tid) || skip(altered);
	pop_snapshot(pushed);
	return wanted;
}

void
altered_after_delete(AlteredTable *altered, ItemPointer tid)
{
	const bool pushed = push_snapshot();

	AfterTriggerBeginQuery();
	ExecARDeleteTriggers(altered->estate, altered->rri, tid, nullptr, nullptr, false);
	ExecASDeleteTriggers(altered->estate, altered->rri, nullptr);
	end_statement(altered);
	pop_snapshot(pushed);
}

void
altered_fire(bool prepare)
{
	Assert(transaction_flushing());
	if (!written_in_flush)
		return;
	CommandCounterIncrement();
	/* as the server does: a trigger may leave a cursor open */
	do
		AfterTriggerFireDeferred();
	while (PreCommit_Portals(prepare));
	written_in_flush = false;
}

const TransactionParticipant altered_tables_participant = {
	.flush = [] { altered_fire(false); },
	.prepare = [] { altered_fire(true); },
};

} // namespace queen
