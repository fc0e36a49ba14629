/*
 * node_moves.cpp: what SQL cannot do when buckets move between nodes. The extension queen_cluster declares these
 * functions, for its owner only.
 *
 * Raises. Locks: RowExclusiveLock on the table that is written. Runs in backends.
 */
#include "server/rights/guards.h"
#include "server/tables/relations.h"
#include "server/tables/table_access.h"
#include "server/transactions/audit.h"
#include "timer_store/timer_wakeup.h"

namespace queen
{

/* queen_node.changed(): the trigger of the tables that queue/node.cpp caches */
SQL_FUNCTION(queen_node_changed)
{
	if (!CALLED_AS_TRIGGER(fcinfo))
		ereport(ERROR, (errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
						errmsg("queen_node.changed() can only be called as a trigger")));
	CacheInvalidateRelcache(((const TriggerData *) fcinfo->context)->tg_relation);
	return (Datum) 0;
}

/*
 * queen_node.insert_row(row of one of queen's tables) returns void; strict. An INSERT would be taken for a restore, which
 * stops all pushes and the background workers.
 */
SQL_FUNCTION(queen_node_insert_row)
{
	const Oid type = get_fn_expr_argtype(fcinfo->flinfo, 0);
	const Oid oid = get_typ_typrelid(type);
	TupleTableSlot *slot;
	TableWriter writer;
	Relation table;

	guard_write("queen_node.insert_row()");
	if (get_rel_relkind(oid) != RELKIND_RELATION || get_rel_namespace(oid) != get_namespace_oid("queen", false))
		ereport(ERROR, (errcode(ERRCODE_WRONG_OBJECT_TYPE),
						errmsg("type %s is not the row type of one of queen's tables", format_type_be(type))));
	table = table_open(oid, RowExclusiveLock);
	slot = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsVirtual);
	ExecStoreHeapTupleDatum(PG_GETARG_DATUM(0), slot);
	if (is_table(table, Table::log_timers))
		timer_wakeup_note(MIN_TIMESTAMP);
	table_writer_open(&writer, table, RelationGetDescr(table)->natts, false);
	table_writer_insert(&writer, slot->tts_values, slot->tts_isnull);
	table_writer_close(&writer);
	ExecDropSingleTupleTableSlot(slot);
	table_close(table, NoLock);
	PG_RETURN_VOID();
}

/* queen_node.wait_for_lockers(regclass) returns void; strict. Blocks nobody, and does not wait for mere readers. */
SQL_FUNCTION(queen_node_wait_for_lockers)
{
	LOCKTAG tag;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, PG_GETARG_OID(0));
	WaitForLockers(tag, ExclusiveLock, false);
	PG_RETURN_VOID();
}

/* queen_node.is_locked(regclass) returns boolean; strict. Would a writer have to wait? Holds no lock afterwards. */
SQL_FUNCTION(queen_node_is_locked)
{
	if (!ConditionalLockRelationOid(PG_GETARG_OID(0), RowExclusiveLock))
		PG_RETURN_BOOL(true);
	UnlockRelationOid(PG_GETARG_OID(0), RowExclusiveLock);
	PG_RETURN_BOOL(false);
}

/* queen_proxy.audit_outbox(queue, deleted bigint) returns bigint, its second argument */
SQL_FUNCTION(queen_audit_outbox)
{
	if (PG_GETARG_INT64(1) > 0)
		audit_queue("deleted messages from the outbox of", name_argument(fcinfo, 0, "queue"), PG_GETARG_INT64(1));
	return PG_GETARG_DATUM(1);
}

} // namespace queen
