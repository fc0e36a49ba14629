/*
 * table_access.cpp: inspecting, locking and writing rows. See table_access.h.
 *
 * Raises. Locks: rows as requested; the caller has locked the table. Runs in backends and workers.
 */
#include "server/tables/table_access.h"

#include "server/tables/disk_reserve.h"
#include "server/tables/index_writer.h"
#include "server/transactions/subtransaction.h"

namespace queen
{

bool
row_is_own(TupleTableSlot *slot)
{
	/* not the raw xmin: a frozen row's may be ours by coincidence, four billion transactions later */
	return TransactionIdIsCurrentTransactionId(row_inserter(slot));
}

TransactionId
row_inserter(TupleTableSlot *slot)
{
	bool should_free;
	HeapTuple tuple = ExecFetchSlotHeapTuple(slot, false, &should_free);
	TransactionId xmin = HeapTupleHeaderGetXmin(tuple->t_data);

	if (should_free)
		heap_freetuple(tuple);
	return xmin;
}

RowHolder
row_holder(TupleTableSlot *slot)
{
	bool should_free;
	HeapTuple tuple = ExecFetchSlotHeapTuple(slot, false, &should_free);
	/* a materialized slot has a private copy, which needs no lock */
	const Buffer buffer = TTS_IS_BUFFERTUPLE(slot) ? ((BufferHeapTupleTableSlot *) slot)->buffer : InvalidBuffer;
	RowHolder holder;

	if (BufferIsValid(buffer))
		LockBuffer(buffer, BUFFER_LOCK_SHARE);
	holder = {HeapTupleHeaderGetRawXmax(tuple->t_data), tuple->t_data->t_infomask};
	if (BufferIsValid(buffer))
		LockBuffer(buffer, BUFFER_LOCK_UNLOCK);
	if (should_free)
		heap_freetuple(tuple);
	return holder;
}

bool
row_is_replaced(TupleTableSlot *slot)
{
	const uint16 infomask = row_holder(slot).infomask;

	return (infomask & HEAP_XMAX_INVALID) == 0 && !HEAP_XMAX_IS_LOCKED_ONLY(infomask);
}

/* Does test(xid, replaces) hold for a transaction that has locked, updated or deleted the row? */
template <typename Test>
static bool
any_holder(TupleTableSlot *slot, Test test)
{
	const auto [xmax, infomask] = row_holder(slot);
	MultiXactMember *members;
	bool found = false;

	if ((infomask & HEAP_XMAX_INVALID) != 0 || !TransactionIdIsValid(xmax))
		return false;
	if ((infomask & HEAP_XMAX_IS_MULTI) == 0)
		return test(xmax, !HEAP_XMAX_IS_LOCKED_ONLY(infomask));

	/* they may all be subtransactions of our own */
	const int count = GetMultiXactIdMembers(xmax, &members, false, HEAP_XMAX_IS_LOCKED_ONLY(infomask));

	for (int i = 0; i < count && !found; i++)
		found = test(members[i].xid, ISUPDATE_from_mxstatus(members[i].status));
	if (count > 0)
		pfree(members);
	return found;
}

TransactionId
row_locker(TupleTableSlot *slot)
{
	TransactionId last = InvalidTransactionId;
	const auto is_running = [&](TransactionId xid, bool) {
		last = xid;
		return !TransactionIdIsCurrentTransactionId(xid) && TransactionIdIsInProgress(xid);
	};

	return any_holder(slot, is_running) ? last : InvalidTransactionId;
}

bool
row_is_locked(TupleTableSlot *slot)
{
	return TransactionIdIsValid(row_locker(slot));
}

bool
row_is_locked_by_us(TupleTableSlot *slot)
{
	return any_holder(slot, [](TransactionId xid, bool) { return TransactionIdIsCurrentTransactionId(xid); });
}

bool
row_is_known_to_all(Relation table, TupleTableSlot *slot)
{
	/* a statement that began before the commit holds a snapshot in which this transaction runs */
	return TransactionIdPrecedes(row_inserter(slot), GetOldestNonRemovableTransactionId(table));
}

bool
row_is_taken(TupleTableSlot *slot)
{
	return any_holder(slot, [](TransactionId xid, bool replaces) {
		if (TransactionIdIsCurrentTransactionId(xid))
			return replaces;
		return TransactionIdIsInProgress(xid) || (replaces && TransactionIdDidCommit(xid));
	});
}

bool
fetch_row_at(Relation table, ItemPointerData tid, Snapshot snapshot, TupleTableSlot *slot)
{
	/* unlike our index scans, this fetch would take a predicate lock */
	if (!ItemPointerIsValid(&tid) || IsolationIsSerializable())
		return false;

	/* the cached size spares a system call. It can only be too small, because a truncation invalidates it */
	const BlockNumber cached = RelationGetSmgr(table)->smgr_cached_nblocks[MAIN_FORKNUM];
	const BlockNumber block = ItemPointerGetBlockNumber(&tid);

	return ((cached != InvalidBlockNumber && block < cached) || block < RelationGetNumberOfBlocks(table)) &&
		   table_tuple_fetch_row_version(table, &tid, snapshot, slot);
}

RowOwner
dirty_row_owner(const SnapshotData *dirty, TupleTableSlot *slot)
{
	Assert(dirty->snapshot_type == SNAPSHOT_DIRTY);
	/* the dirty snapshot reports no xmin for rows of our own transaction */
	return TransactionIdIsValid(dirty->xmin) || row_is_own(slot) ? RowOwner::running : RowOwner::committed;
}

void
table_writer_open_to_update(TableWriter *writer, Relation table, int columns)
{
	*writer = {};
	writer->table = table;
	writer->columns = columns;
	writer->owner = CurrentResourceOwner;
	writer->slot = table_slot_create(table, nullptr);
	if (table_is_altered(table))
	{
		writer_need_executor(writer);
		writer->altered = altered_open(table, writer->estate, writer->rri, columns);
	}
}

void
table_writer_open(TableWriter *writer, Relation table, int columns, bool speculative)
{
	table_writer_open_to_update(writer, table, columns);
	index_writer_open(writer, speculative);
}

void
table_writer_close(TableWriter *writer)
{
	if (writer->altered != nullptr)
		altered_close(writer->altered);
	index_writer_close(writer);
	ExecDropSingleTupleTableSlot(writer->slot);
	if (writer->estate != nullptr)
		FreeExecutorState(writer->estate);
}

static void
end_row(TableWriter *writer)
{
	if (writer->estate != nullptr)
		ResetPerTupleExprContext(writer->estate);
}

/* SET NOT NULL does not make a table count as altered, since it looks like the extension's own constraints. */
static void
check_not_null(const TableWriter *writer, const bool *nulls)
{
	TupleDesc desc = RelationGetDescr(writer->table);

	for (int i = 0; i < writer->columns; i++)
		if (nulls[i] && TupleDescAttr(desc, i)->attnotnull)
			ereport(ERROR, (errcode(ERRCODE_NOT_NULL_VIOLATION),
							errmsg("null value in column \"%s\" of relation \"%s\" violates not-null constraint",
								   NameStr(TupleDescAttr(desc, i)->attname), RelationGetRelationName(writer->table))));
}

static void
fill_slot(const TableWriter *writer, TupleTableSlot *slot, const Datum *values, const bool *nulls)
{
	TupleDesc desc = slot->tts_tupleDescriptor;

	/* in an altered table, a trigger may still fill the column */
	if (writer->altered == nullptr)
		check_not_null(writer, nulls);
	ExecClearTuple(slot);
	memcpy(slot->tts_values, values, sizeof(Datum) * (size_t) writer->columns);
	memcpy(slot->tts_isnull, nulls, sizeof(bool) * (size_t) writer->columns);
	for (int i = writer->columns; i < desc->natts; i++)
	{
		slot->tts_values[i] = (Datum) 0;
		slot->tts_isnull[i] = true;
	}
	ExecStoreVirtualTuple(slot);
}

/*
 * Every change of a heap goes through here. The heap expects a snapshot: it keeps VACUUM from removing TOAST data that
 * is in use, and gives a failed speculative insertion its horizon. Workers, procedures that have committed and the
 * flush may have none.
 */
template <typename Write>
static void
write_heap(Relation table, Write write)
{
	const bool push = !HaveRegisteredOrActiveSnapshot();

	Assert(CheckRelationLockedByMe(table, RowExclusiveLock, true));
	disk_before_write(table);
	if (push)
		PushActiveSnapshot(GetTransactionSnapshot());
	write();
	if (push)
		PopActiveSnapshot();
}

/* After an insertion. */
static void
insert_index_entries(TableWriter *writer, TupleTableSlot *slot)
{
	List *recheck = index_writer_insert(writer, slot);

	if (writer->altered != nullptr)
		altered_after_insert(writer->altered, slot, recheck);
}

void
table_writer_insert(TableWriter *writer, const Datum *values, const bool *nulls)
{
	disk_before_growth(writer->table);
	fill_slot(writer, writer->slot, values, nulls);
	if (writer->altered == nullptr || altered_before_insert(writer->altered, writer->slot))
	{
		write_heap(writer->table, [&] { simple_table_tuple_insert(writer->table, writer->slot); });
		insert_index_entries(writer, writer->slot);
	}
	end_row(writer);
}

static void
insert_batch(TableWriter *writer, RowBatch *batch)
{
	if (batch->count > 0)
		disk_before_growth(writer->table);
	if (batch->count == 1)
		write_heap(writer->table, [&] { simple_table_tuple_insert(writer->table, batch->slots[0]); });
	else if (batch->count > 1)
		write_heap(writer->table, [&] {
			table_multi_insert(writer->table, batch->slots, batch->count, GetCurrentCommandId(true), 0, nullptr);
		});
	for (int i = 0; i < batch->count; i++)
	{
		insert_index_entries(writer, batch->slots[i]);
		end_row(writer);
		ExecClearTuple(batch->slots[i]);
	}
	batch->count = 0;
	batch->bytes = 0;
}

void
table_writer_add(TableWriter *writer, RowBatch *batch, const Datum *values, const bool *nulls)
{
	TupleTableSlot *slot;
	bool should_free;

	if (batch->count == RowBatch::size || batch->bytes >= RowBatch::max_bytes)
		insert_batch(writer, batch);
	if (batch->made == batch->count)
	{
		/* the slot must live as long as the writer */
		MemoryContext caller = MemoryContextSwitchTo(GetMemoryChunkContext(writer->slot));

		batch->slots[batch->made++] = table_slot_create(writer->table, nullptr);
		MemoryContextSwitchTo(caller);
	}
	slot = batch->slots[batch->count++];
	fill_slot(writer, slot, values, nulls);
	if (writer->altered != nullptr)
		(void) altered_before_insert(writer->altered, slot);
	ExecMaterializeSlot(slot);
	batch->bytes += ExecFetchSlotHeapTuple(slot, false, &should_free)->t_len;
}

void
table_writer_flush(TableWriter *writer, RowBatch *batch)
{
	insert_batch(writer, batch);
	index_writer_flush(writer);
}

void
row_batch_close(RowBatch *batch)
{
	for (int i = 0; i < batch->made; i++)
		ExecDropSingleTupleTableSlot(batch->slots[i]);
	*batch = {};
}

bool
table_writer_insert_unless_exists(TableWriter *writer, const Datum *values, const bool *nulls)
{
	TransactionId xid = GetCurrentTransactionId();
	bool conflict = false;
	List *recheck;
	uint32 token;

	fill_slot(writer, writer->slot, values, nulls);
	if (writer->altered != nullptr)
	{
		(void) altered_before_insert(writer->altered, writer->slot);
		refuse_changed_key(writer, values, nulls);
	}
	token = SpeculativeInsertionLockAcquire(xid);
	write_heap(writer->table, [&] {
		table_tuple_insert_speculative(writer->table, writer->slot, GetCurrentCommandId(true), 0, nullptr, token);
		recheck = index_writer_insert_speculative(writer, &conflict);
		table_tuple_complete_speculative(writer->table, writer->slot, token, !conflict);
	});
	SpeculativeInsertionLockRelease(xid);
	if (writer->altered != nullptr && !conflict)
		altered_after_insert(writer->altered, writer->slot, recheck);
	end_row(writer);
	return !conflict;
}

static TM_Result
lock_into(TupleTableSlot *slot, Relation table, ItemPointer tid, Snapshot snapshot, bool wait, LockTupleMode mode)
{
	TM_FailureData failure;

	Assert(!wait || INTERRUPTS_CAN_BE_PROCESSED()); /* so no LWLock is held */
	return table_tuple_lock(table, tid, snapshot, slot, GetCurrentCommandId(false), mode,
							wait ? LockWaitBlock : LockWaitSkip, 0, &failure);
}

/* Update a row that this transaction has locked. */
static void
update_locked(TableWriter *writer, ItemPointer tid)
{
	TU_UpdateIndexes which = TU_None;

	/* in other tables, most updates stay in their page */
	if (is_table(writer->table, Table::messages))
		disk_before_growth(writer->table);
	if (writer->altered != nullptr && !altered_before_update(writer->altered, tid, writer->slot))
		return;
	write_heap(writer->table,
			   [&] { simple_table_tuple_update(writer->table, tid, writer->slot, InvalidSnapshot, &which); });

	List *recheck = index_writer_update(writer, tid, which);

	if (writer->altered != nullptr)
		altered_after_update(writer->altered, tid, writer->slot, recheck);
}

void
table_writer_update(TableWriter *writer, ItemPointer tid, const Datum *values, const bool *nulls)
{
	fill_slot(writer, writer->slot, values, nulls);
	update_locked(writer, tid);
	end_row(writer);
	CommandCounterIncrement();
}

bool
table_writer_update_unless_locked(TableWriter *writer, ItemPointer tid, const Datum *values, const bool *nulls)
{
	/* the heap's update must be allowed to wait, so lock the row first, as SELECT FOR UPDATE SKIP LOCKED does */
	if (lock_into(ExecClearTuple(writer->slot), writer->table, tid, SnapshotAny, false, LockTupleExclusive) != TM_Ok)
	{
		ExecClearTuple(writer->slot);
		return false;
	}
	fill_slot(writer, writer->slot, values, nulls);
	update_locked(writer, tid);
	end_row(writer);
	return true;
}

void
insert_row(Relation table, int columns, const Datum *values, const bool *nulls)
{
	TableWriter writer;

	table_writer_open_to_update(&writer, table, columns);
	index_writer_open_briefly(&writer);
	table_writer_insert(&writer, values, nulls);
	table_writer_close(&writer);
	CommandCounterIncrement();
}

bool
insert_row_unless_exists(Relation table, int columns, const Datum *values, const bool *nulls)
{
	TableWriter writer;
	bool inserted;

	table_writer_open(&writer, table, columns, true);
	inserted = table_writer_insert_unless_exists(&writer, values, nulls);
	table_writer_close(&writer);
	CommandCounterIncrement();
	return inserted;
}

void
update_row(Relation table, ItemPointerData tid, int columns, const Datum *values, const bool *nulls)
{
	TableWriter writer;

	table_writer_open_to_update(&writer, table, columns);
	table_writer_update(&writer, &tid, values, nulls);
	table_writer_close(&writer);
}

/* Delete from an altered table. False if the row has changed, is locked (without wait), or a trigger keeps it. */
static bool
delete_from_altered(Relation table, ItemPointer tid, Snapshot snapshot, bool wait)
{
	EState *estate = CreateExecutorState();
	ResultRelInfo *rri = makeNode(ResultRelInfo);
	AlteredTable *altered;
	bool deleted;

	InitResultRelInfo(rri, table, 0, nullptr, 0);
	altered = altered_open(table, estate, rri, 0);
	deleted = lock_row(table, tid, snapshot, wait) == TM_Ok && altered_before_delete(altered, tid);
	if (deleted)
	{
		write_heap(table, [&] { simple_table_tuple_delete(table, tid, snapshot); });
		altered_after_delete(altered, tid);
	}
	altered_close(altered);
	FreeExecutorState(estate);
	return deleted;
}

void
delete_row_seen(Relation table, ItemPointer tid, Snapshot snapshot)
{
	if (table_is_altered(table))
		(void) delete_from_altered(table, tid, snapshot, true);
	else
		write_heap(table, [&] { simple_table_tuple_delete(table, tid, snapshot); });
}

void
delete_row(Relation table, ItemPointer tid)
{
	delete_row_seen(table, tid, InvalidSnapshot);
	CommandCounterIncrement();
}

static bool
try_delete(Relation table, ItemPointer tid, Snapshot snapshot, bool wait)
{
	TM_FailureData failure;
	TM_Result result;

	if (table_is_altered(table))
		return delete_from_altered(table, tid, snapshot, wait);

	write_heap(table, [&] {
		result =
			table_tuple_delete(table, tid, GetCurrentCommandId(true), 0, snapshot, InvalidSnapshot, wait, &failure);
	});

	/* the lock may be our own */
	if (result != TM_BeingModified || lock_row(table, tid, SnapshotAny, false) != TM_Ok)
		return result == TM_Ok;
	write_heap(table, [&] { simple_table_tuple_delete(table, tid, snapshot); });
	return true;
}

bool
delete_row_unless_locked(Relation table, ItemPointer tid, Snapshot snapshot)
{
	return try_delete(table, tid, snapshot, false);
}

bool
delete_row_unless_kept(Relation table, ItemPointer tid, Snapshot snapshot, int *kept)
{
	bool deleted = false;

	if (!table_is_altered(table))
		return delete_row_unless_locked(table, tid, snapshot);

	ErrorData *error = try_in_subtransaction([&] { deleted = delete_row_unless_locked(table, tid, snapshot); });

	if (error != nullptr)
	{
		if (ERRCODE_TO_CATEGORY(error->sqlerrcode) != ERRCODE_INTEGRITY_CONSTRAINT_VIOLATION)
			ReThrowError(error);
		if ((*kept)++ == 0)
			ereport(WARNING,
					(errcode(error->sqlerrcode), errmsg("could not delete rows of table \"%s\" that are due: %s",
														RelationGetRelationName(table), error->message)));
		FreeErrorData(error);
		return false;
	}
	return deleted;
}

bool
delete_row_unless_changed(Relation table, ItemPointer tid, Snapshot snapshot)
{
	return try_delete(table, tid, snapshot, true);
}

TM_Result
lock_row(Relation table, ItemPointer tid, Snapshot snapshot, bool wait, LockTupleMode mode)
{
	TupleTableSlot *slot = table_slot_create(table, nullptr);
	const TM_Result result = lock_into(slot, table, tid, snapshot, wait, mode);

	ExecDropSingleTupleTableSlot(slot);
	return result;
}

void
wait_for_row_owner(IndexScan *scan)
{
	const SnapshotData *dirty = scan->snapshot;
	const bool inserted = TransactionIdIsValid(dirty->xmin);
	const TransactionId owner = inserted ? dirty->xmin : dirty->xmax;
	ItemPointerData tid = scan->slot->tts_tid;

	Assert(dirty->snapshot_type == SNAPSHOT_DIRTY && scan->merged == nullptr && INTERRUPTS_CAN_BE_PROCESSED());
	/* hold no pins, which would block VACUUM */
	ExecClearTuple(scan->slot);
	index_endscan(scan->desc);
	scan->desc = nullptr;
	if (inserted && dirty->speculativeToken != 0)
		SpeculativeInsertionWait(owner, dirty->speculativeToken);
	else if (TransactionIdIsValid(owner))
		XactLockTableWait(owner, scan->table, &tid, XLTW_InsertIndex);
}

bool
row_has_arrived(Relation table, Relation index, IndexKeys keys, bool wait)
{
	IndexScan scan;

	index_scan_open_dirty(&scan, table, index);
	const bool found = index_scan_first(&scan, keys);

	if (found && wait && TransactionIdIsValid(scan.dirty.xmin))
		wait_for_row_owner(&scan);
	index_scan_close(&scan);
	return found;
}

void
read_columns(TupleTableSlot *slot, int columns, Datum *values, bool *nulls)
{
	Assert(columns <= slot->tts_tupleDescriptor->natts);
	slot_getallattrs(slot);
	memcpy(values, slot->tts_values, sizeof(Datum) * (Size) columns);
	memcpy(nulls, slot->tts_isnull, (Size) columns);
}

void
copy_columns(TupleTableSlot *slot, int columns, Datum *values, bool *nulls)
{
	slot_getallattrs(slot);
	for (int i = 0; i < columns; i++)
	{
		const FormData_pg_attribute *attribute = TupleDescAttr(slot->tts_tupleDescriptor, i);

		nulls[i] = slot->tts_isnull[i];
		values[i] = nulls[i] ? (Datum) 0 : datumCopy(slot->tts_values[i], attribute->attbyval, attribute->attlen);
	}
}

} // namespace queen
