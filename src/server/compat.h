/*
 * compat.h: the one place that knows PostgreSQL's version. Written for the newest; older servers get the new names.
 *
 * Included by pg.h only, after PostgreSQL's headers. Nothing here raises beyond what it wraps.
 */
#ifndef QUEEN_SERVER_COMPAT_H
#define QUEEN_SERVER_COMPAT_H

#if PG_VERSION_NUM < 150000 || PG_VERSION_NUM >= 200000
#error "queen builds on PostgreSQL 15 to 19"
#endif

/* 16 moved the varlena macros out of postgres.h */
#if PG_VERSION_NUM >= 160000
extern "C"
{
#include "varatt.h"
}
#endif

/* up to 15 PGDLLEXPORT is empty, so that hidden visibility would hide the entry points too */
#if PG_VERSION_NUM < 160000
#undef PGDLLEXPORT
#define PGDLLEXPORT __attribute__((visibility("default")))
#endif

/* 16 declares it in fmgr.h */
#if PG_VERSION_NUM < 160000
extern "C"
{
extern PGDLLEXPORT void _PG_init(void);
}
#endif

namespace queen
{

/* 16 made an enum of "update the indexes": after a heap-only update that is only for the summarizing ones, BRIN */
#if PG_VERSION_NUM < 160000
enum TU_UpdateIndexes
{
	TU_None,
	TU_All,
	TU_Summarizing
};

inline void
simple_table_tuple_update(Relation rel, ItemPointer tid, TupleTableSlot *slot, Snapshot snapshot,
						  TU_UpdateIndexes *update_indexes)
{
	bool all = false;

	::simple_table_tuple_update(rel, tid, slot, snapshot, &all);
	*update_indexes = all ? TU_All : TU_None;
}
#endif

/* 16 renamed it */
#if PG_VERSION_NUM < 160000
inline LocalPgBackendStatus *
pgstat_get_local_beentry_by_index(int index)
{
	return pgstat_fetch_stat_local_beentry(index);
}
#endif

/* ---- what 19 changed ---- */

#if PG_VERSION_NUM < 190000
/* a plain number there, as its callbacks have it */
using SysCacheIdentifier = int;

/* names of tranches are in shared memory; before, processes inherit what the postmaster registers */
inline int
LWLockNewTrancheId(const char *name)
{
	const int tranche = ::LWLockNewTrancheId();

	LWLockRegisterTranche(tranche, name);
	return tranche;
}

/* flags of scans */
inline constexpr uint32 SO_NONE = 0;

inline TableScanDesc
table_beginscan(Relation rel, Snapshot snapshot, int nkeys, ScanKeyData *key, uint32)
{
	return ::table_beginscan(rel, snapshot, nkeys, key);
}

inline TableScanDesc
table_beginscan_tidrange(Relation rel, Snapshot snapshot, ItemPointer first, ItemPointer last, uint32)
{
	return ::table_beginscan_tidrange(rel, snapshot, first, last);
}

/* flags again; 18 added the instrumentation */
struct IndexScanInstrumentation;

inline IndexScanDesc
index_beginscan(Relation heap, Relation index, Snapshot snapshot, IndexScanInstrumentation *, int nkeys, int norderbys,
				uint32)
{
#if PG_VERSION_NUM >= 180000
	return ::index_beginscan(heap, index, snapshot, nullptr, nkeys, norderbys);
#else
	return ::index_beginscan(heap, index, snapshot, nkeys, norderbys);
#endif
}

/* options of deletes */
inline TM_Result
table_tuple_delete(Relation rel, ItemPointer tid, CommandId cid, uint32, Snapshot snapshot, Snapshot crosscheck,
				   bool wait, TM_FailureData *failure)
{
	return ::table_tuple_delete(rel, tid, cid, snapshot, crosscheck, wait, failure, false);
}

/* flags for the booleans, of which 16 added "only summarizing" */
inline constexpr uint32 EIIT_IS_UPDATE = 1 << 0;
inline constexpr uint32 EIIT_NO_DUPE_ERROR = 1 << 1;
inline constexpr uint32 EIIT_ONLY_SUMMARIZING = 1 << 2;

inline List *
ExecInsertIndexTuples(ResultRelInfo *rri, EState *estate, uint32 flags, TupleTableSlot *slot, List *arbiters,
					  bool *spec_conflict)
{
	const bool update = (flags & EIIT_IS_UPDATE) != 0;
	const bool no_dup_err = (flags & EIIT_NO_DUPE_ERROR) != 0;

#if PG_VERSION_NUM >= 160000
	return ::ExecInsertIndexTuples(rri, slot, estate, update, no_dup_err, spec_conflict, arbiters,
								   (flags & EIIT_ONLY_SUMMARIZING) != 0);
#else
	return ::ExecInsertIndexTuples(rri, slot, estate, update, no_dup_err, spec_conflict, arbiters);
#endif
}

/* says that a tuple descriptor has all its columns; one without it crashes */
inline void
TupleDescFinalize(TupleDesc)
{
}
#endif

/*
 * Run the triggers before an update or a deletion of a row that this transaction has locked; false: it is not to be. 16 added
 * the result of the lock, 18 a flag for MERGE.
 */
inline bool
exec_before_update(EState *estate, ResultRelInfo *rri, ItemPointer tid, TupleTableSlot *slot)
{
	EPQState unused = {};
	TM_FailureData failure;

#if PG_VERSION_NUM >= 180000
	return ExecBRUpdateTriggers(estate, &unused, rri, tid, nullptr, slot, nullptr, &failure, false);
#elif PG_VERSION_NUM >= 160000
	return ExecBRUpdateTriggers(estate, &unused, rri, tid, nullptr, slot, nullptr, &failure);
#else
	return ExecBRUpdateTriggers(estate, &unused, rri, tid, nullptr, slot, &failure);
#endif
}

inline bool
exec_before_delete(EState *estate, ResultRelInfo *rri, ItemPointer tid)
{
	EPQState unused = {};
	TupleTableSlot *changed = nullptr;

#if PG_VERSION_NUM >= 180000
	return ExecBRDeleteTriggers(estate, &unused, rri, tid, nullptr, &changed, nullptr, nullptr, false);
#elif PG_VERSION_NUM >= 160000
	return ExecBRDeleteTriggers(estate, &unused, rri, tid, nullptr, &changed, nullptr, nullptr);
#else
	return ExecBRDeleteTriggers(estate, &unused, rri, tid, nullptr, &changed);
#endif
}

/* 17 gave processes numbers of their own and moved the virtual transaction id */
inline int
my_proc_number()
{
#if PG_VERSION_NUM >= 170000
	return MyProcNumber;
#else
	return MyProc->pgprocno;
#endif
}

/* The local transaction that a process runs, 0 for none. */
inline LocalTransactionId
proc_lxid(int number)
{
#if PG_VERSION_NUM >= 170000
	return *(volatile LocalTransactionId *) &ProcGlobal->allProcs[number].vxid.lxid;
#else
	return *(volatile LocalTransactionId *) &ProcGlobal->allProcs[number].lxid;
#endif
}

/* Has a transaction released its lock, which it does behind its COMMIT or ABORT callbacks? Never waits. 18 added the flag to log failures. */
inline bool
transaction_has_ended(TransactionId xid)
{
#if PG_VERSION_NUM >= 180000
	return ConditionalXactLockTableWait(xid, false);
#else
	return ConditionalXactLockTableWait(xid);
#endif
}

/* Does this process hold a lock, in exactly this mode? 17 added the flag to accept a stronger one. */
inline bool
holds_lock(const LOCKTAG &tag, LOCKMODE mode)
{
#if PG_VERSION_NUM >= 170000
	return LockHeldByMe(&tag, mode, false);
#else
	return LockHeldByMe(&tag, mode);
#endif
}

inline bool
may_execute(Oid function)
{
#if PG_VERSION_NUM >= 160000
	return object_aclcheck(ProcedureRelationId, function, GetUserId(), ACL_EXECUTE) == ACLCHECK_OK;
#else
	return pg_proc_aclcheck(function, GetUserId(), ACL_EXECUTE) == ACLCHECK_OK;
#endif
}

inline bool
may_use_schema(Oid schema, Oid role)
{
#if PG_VERSION_NUM >= 160000
	return object_aclcheck(NamespaceRelationId, schema, role, ACL_USAGE) == ACLCHECK_OK;
#else
	return pg_namespace_aclcheck(schema, role, ACL_USAGE) == ACLCHECK_OK;
#endif
}

#if PG_VERSION_NUM < 160000
inline bool
member_can_set_role(Oid member, Oid role)
{
	return is_member_of_role(member, role);
}
#endif

/* 16 made one function of those that ask for an owner */
inline bool
owns_database(Oid database)
{
#if PG_VERSION_NUM >= 160000
	return object_ownercheck(DatabaseRelationId, database, GetUserId());
#else
	return pg_database_ownercheck(database, GetUserId());
#endif
}

/* 15.4 and its contemporaries leave that in datconnlimit when DROP DATABASE was cut short; nobody can connect */
inline bool
is_invalid_database(const FormData_pg_database *database)
{
	return database->datconnlimit == -2;
}

/* 17 gave extensions wait events of their own; known keeps it, 0 at first */
inline uint32
named_wait_event(const char *name, uint32 *known)
{
#if PG_VERSION_NUM >= 170000
	if (*known == 0)
		*known = WaitEventExtensionNew(name);
#else
	(void) name;
	*known = PG_WAIT_EXTENSION;
#endif
	return *known;
}

/* The server's timeout settings; 17 added the last */
inline constexpr const char *const timeout_settings[] = {
	"statement_timeout",   "lock_timeout", "idle_in_transaction_session_timeout", "idle_session_timeout",
#if PG_VERSION_NUM >= 170000
	"transaction_timeout",
#endif
};

/*
 * While it waits for something outside of the database, the session's transaction is no long one: pg_stat_activity shows no start, and
 * transaction_timeout, which 17 added, does not run. Both begin again with transaction_clock_start, or with the next transaction.
 */
inline void
transaction_clock_stop()
{
	pgstat_report_xact_timestamp(0);
#if PG_VERSION_NUM >= 170000
	disable_timeout(TRANSACTION_TIMEOUT, false);
#endif
}

inline void
transaction_clock_start()
{
	pgstat_report_xact_timestamp(GetCurrentTimestamp());
#if PG_VERSION_NUM >= 170000
	if (TransactionTimeout > 0)
		enable_timeout_after(TRANSACTION_TIMEOUT, TransactionTimeout);
#endif
}

/* A set that no transaction's end frees; 17 replaced the memory context with a resource owner */
inline WaitEventSet *
create_wait_event_set(int events)
{
#if PG_VERSION_NUM >= 170000
	return CreateWaitEventSet(nullptr, events);
#else
	return CreateWaitEventSet(TopMemoryContext, events);
#endif
}

/* 16 made the pointer const */
inline void
buffile_write(BufFile *file, const void *data, Size size)
{
#if PG_VERSION_NUM >= 160000
	BufFileWrite(file, data, size);
#else
	BufFileWrite(file, const_cast<void *>(data), size);
#endif
}

/* 16 added the form that raises for a short read */
inline void
buffile_read_exact(BufFile *file, void *data, Size size)
{
#if PG_VERSION_NUM >= 160000
	BufFileReadExact(file, data, size);
#else
	Size got = BufFileRead(file, data, size);

	if (got != size)
		ereport(ERROR, (errcode_for_file_access(),
						errmsg("could not read from temporary file: read only %zu of %zu bytes", got, size)));
#endif
}

/* Do a table's rows hold this column? 18 added virtual ones. */
inline bool
is_stored(const FormData_pg_attribute *column)
{
#if PG_VERSION_NUM >= 180000
	if (column->attgenerated == ATTRIBUTE_GENERATED_VIRTUAL)
		return false;
#endif
	return column->attnum > 0 && !column->attisdropped;
}

/* Does this part of ALTER TABLE compute a generated column anew? 17 added that. */
inline bool
sets_expression([[maybe_unused]] const AlterTableCmd *command)
{
#if PG_VERSION_NUM >= 170000
	return command->subtype == AT_SetExpression;
#else
	return false;
#endif
}

/* The subtransaction that has given a table a new file. 16 renamed it. */
inline SubTransactionId
new_file_subid(Relation table)
{
#if PG_VERSION_NUM >= 160000
	return table->rd_newRelfilelocatorSubid;
#else
	return table->rd_newRelfilenodeSubid;
#endif
}

/* expression_tree_walker, whose callback has a prototype since 16 */
inline bool
walk_expression(Node *node, bool (*walker)(Node *, void *), void *context)
{
#if PG_VERSION_NUM >= 160000
	return expression_tree_walker(node, walker, context);
#else
	return expression_tree_walker(node, (bool (*)())(void (*)()) walker, context);
#endif
}

/* Including custom ones. Since 16 it is a copy, in the current memory context. */
inline std::span<config_generic *>
all_settings()
{
#if PG_VERSION_NUM >= 160000
	int count;
	config_generic **settings = get_guc_variables(&count);

	return {settings, (Size) count};
#else
	return {get_guc_variables(), (Size) GetNumConfigOptions()};
#endif
}

/* 19 renamed it */
#if PG_VERSION_NUM >= 190000
inline constexpr int checkpoint_fast = CHECKPOINT_FAST;
#else
inline constexpr int checkpoint_fast = CHECKPOINT_IMMEDIATE;
#endif

/* What pg_b64_encode reads. */
#if PG_VERSION_NUM >= 180000
using Base64Byte = uint8;
#else
using Base64Byte = char;
#endif

} // namespace queen

#endif
