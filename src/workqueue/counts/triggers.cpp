/*
 * triggers.cpp: counts what SQL does to queen.messages. Only the triggers of sql/15_triggers.sql call it. The library
 * itself writes the table without SQL, fires none of them, and notes its own changes.
 *
 * Raises. Locks: none beyond the statement's. Runs in backends and in logical replication workers.
 */
#include "server/tables/index_scan.h"
#include "workqueue/counts/rollup.h"

namespace queen
{

namespace
{

/* sign is 1 to add the counts, and -1 to remove them. */
void
note(Oid install_id, const ShardCounts &counts, int sign)
{
	rollup_note(install_id,
				{counts.log_id, counts.priority, counts.shard, sign * counts.ready, sign * counts.in_flight});
}

/* All rows of a transition table. */
void
note_messages(Oid install_id, Relation table, Tuplestorestate *rows, int sign)
{
	TupleTableSlot *slot;

	if (rows == nullptr)
		return;
	slot = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsMinimalTuple);
	/* another trigger of the statement may have read it */
	tuplestore_select_read_pointer(rows, 0);
	tuplestore_rescan(rows);
	while (tuplestore_gettupleslot(rows, true, false, slot))
	{
		CHECK_FOR_INTERRUPTS();
		note(install_id, counts_of_message(slot), sign);
	}
	ExecDropSingleTupleTableSlot(slot);
}

/* Remove all counts. Because of TRUNCATE's lock, no other transaction can have uncommitted changes. */
void
note_truncate(Oid install_id)
{
	Snapshot snapshot = register_latest_snapshot();

	rollup_each(install_id, snapshot, [&](const ShardCounts *counts) { note(install_id, *counts, -1); });
	UnregisterSnapshot(snapshot);
}

void
check_caller(FunctionCallInfo fcinfo)
{
	const TriggerData *trigger = (const TriggerData *) fcinfo->context;
	bool ours = CALLED_AS_TRIGGER(fcinfo) && TRIGGER_FIRED_AFTER(trigger->tg_event);

	if (ours)
	{
		Relation messages = open_table(Table::messages, AccessShareLock);

		ours = RelationGetRelid(messages) == RelationGetRelid(trigger->tg_relation);
		table_close(messages, NoLock);
	}
	if (!ours)
		ereport(ERROR, (errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
						errmsg("queen_internal.counted() can only be called by triggers of queen.messages")));
}

} // namespace

/* queen_internal.counted(): after each statement; on a replica after each row, as apply workers fire no statement triggers */
SQL_FUNCTION(queen_counted)
{
	const TriggerData *trigger = (const TriggerData *) fcinfo->context;
	Oid install_id;

	check_caller(fcinfo);
	install_id = own_install_id();
	if (TRIGGER_FIRED_BY_TRUNCATE(trigger->tg_event))
		note_truncate(install_id);
	else if (TRIGGER_FIRED_FOR_STATEMENT(trigger->tg_event))
	{
		note_messages(install_id, trigger->tg_relation, trigger->tg_oldtable, -1);
		note_messages(install_id, trigger->tg_relation, trigger->tg_newtable, 1);
	}
	else
	{
		note(install_id, counts_of_message(trigger->tg_trigslot), TRIGGER_FIRED_BY_INSERT(trigger->tg_event) ? 1 : -1);
		if (TRIGGER_FIRED_BY_UPDATE(trigger->tg_event))
			note(install_id, counts_of_message(trigger->tg_newslot), 1);
	}
	rollup_settle();
	return (Datum) 0;
}

} // namespace queen
