/*
 * table_access.h: inspecting, locking and writing rows without SQL. index_scan.h reads them.
 *
 * The caller checks what SQL would: see guards.h. All of these raise. Writers are plain structs, which an abort cleans
 * up (resource owner, memory context).
 */
#ifndef QUEEN_SERVER_TABLE_ACCESS_H
#define QUEEN_SERVER_TABLE_ACCESS_H

#include "server/added.h"
#include "server/index_scan.h"
#include "server/pg.h"

namespace queen
{

/* Who else is at a row that a dirty snapshot returned. */
enum class RowOwner
{
	committed,
	running, /* its inserter's transaction, ours included, has not ended */
};
RowOwner dirty_row_owner(const SnapshotData *dirty, TupleTableSlot *slot);

/* Did this transaction insert the row? It may still be rolled back, however visible it is to us. */
bool row_is_own(TupleTableSlot *slot);

/* The transaction that inserted the row version; FrozenTransactionId when that is long ago. */
TransactionId row_inserter(TupleTableSlot *slot);

/*
 * Has every statement of this database that may still run begun after the row was committed? Then none goes on that has
 * not seen it. False proves nothing: a held snapshot, or one of a standby, delays it.
 */
bool row_is_known_to_all(Relation table, TupleTableSlot *slot);

/* Has somebody replaced or deleted the row in the slot, be it in vain? Of a running transaction's row: that transaction. */
bool row_is_replaced(TupleTableSlot *slot);

/* Who is or was at a row last, a transaction or several of them, and how. */
struct RowHolder
{
	TransactionId xmax; /* raw */
	uint16 infomask;
};

/* As the page says now. The slot has it pinned, not locked: the two are read together under its lock. */
RowHolder row_holder(TupleTableSlot *slot);

/* Is another transaction, which has not ended, at the row in the slot: has it locked, replaced or deleted it? */
bool row_is_locked(TupleTableSlot *slot);

/* Does a snapshot other than the one of its scan see the row in the slot? */
bool row_is_visible(Relation table, TupleTableSlot *slot, Snapshot snapshot);

/* Inserts and updates rows of one table, all indexes included, and what others have added to it. */
struct TableWriter
{
	Relation table;
	int columns; /* that the caller's arrays have */
	EState *estate;
	ResultRelInfo *rri;
	Added *added;	/* null: nothing */
	List *arbiters; /* unique indexes of the extension, when there are others, too */
	TupleTableSlot *slot;
};

/* speculative: table_writer_insert_unless_exists will be used */
void table_writer_open(TableWriter *writer, Relation table, int columns, bool speculative);
void table_writer_close(TableWriter *writer);

/* Insert; a duplicate key waits for the other inserter and raises, as INSERT does. */
void table_writer_insert(TableWriter *writer, const Datum *values, const bool *nulls);

/* Rows that are inserted some at a time, which costs less of locks on pages and of WAL. */
struct RowBatch
{
	static constexpr int size = 64;
	static constexpr Size most_bytes = 1024 * 1024;
	TupleTableSlot *slots[size];
	int made; /* slots */
	int count;
	Size bytes;
};

/* Copies the row; it is there when the batch is full, or flushed. A duplicate key raises then. */
void table_writer_add(TableWriter *writer, RowBatch *batch, const Datum *values, const bool *nulls);
void table_writer_flush(TableWriter *writer, RowBatch *batch);
void row_batch_close(RowBatch *batch);

/* Insert unless a unique key is taken, by a committed or a running transaction: then false, at once, nothing inserted. */
bool table_writer_insert_unless_exists(TableWriter *writer, const Datum *values, const bool *nulls);

/* Replace the row at tid, which this transaction has locked. Ends with CommandCounterIncrement. */
void table_writer_update(TableWriter *writer, ItemPointer tid, const Datum *values, const bool *nulls);

/*
 * Replace the row version at tid, found with a snapshot of after it. False, at once, when another transaction is or was at it. The caller ends
 * with CommandCounterIncrement.
 */
bool table_writer_update_unless_locked(TableWriter *writer, ItemPointer tid, const Datum *values, const bool *nulls);

/* Write a single row, as a writer would. All end with CommandCounterIncrement. */
void insert_row(Relation table, int columns, const Datum *values, const bool *nulls);
bool insert_row_unless_exists(Relation table, int columns, const Datum *values, const bool *nulls);
void update_row(Relation table, ItemPointerData tid, int columns, const Datum *values, const bool *nulls);

/* Delete the row at tid, which this transaction has locked. Ends with CommandCounterIncrement. */
void delete_row(Relation table, ItemPointer tid);

/* Delete the row version at tid, found with snapshot. False, at once, when another transaction is or was at it. */
bool delete_row_unless_locked(Relation table, ItemPointer tid, Snapshot snapshot);

/*
 * The same for who cleans up. False also when something that refers to the row keeps it: the first time there is a WARNING, and
 * kept is counted up.
 */
bool delete_row_unless_kept(Relation table, ItemPointer tid, Snapshot snapshot, int *kept);

/* Delete the row version at tid, found with snapshot, which nobody else can be at. */
void delete_row_seen(Relation table, ItemPointer tid, Snapshot snapshot);

/* As delete_row_unless_locked, but wait for whoever is at the row. False when it was deleted or replaced. */
bool delete_row_unless_changed(Relation table, ItemPointer tid, Snapshot snapshot);

/* Lock the row version at tid, found with snapshot, FOR UPDATE unless said otherwise. Waits only when asked to. */
TM_Result lock_row(Relation table, ItemPointer tid, Snapshot snapshot, bool wait,
				   LockTupleMode mode = LockTupleExclusive);

/* As find_row, and lock the row, waiting for transactions that change it. The last call of read is for the locked version. */
template <typename Read>
bool
find_and_lock_row(Relation table, Relation index, IndexKeys keys, LockTupleMode mode, Read read)
{
	for (;;)
	{
		IndexScan scan;
		bool found;
		bool locked = false;

		index_scan_open(&scan, table, index);
		found = index_scan_first(&scan, keys);
		if (found)
		{
			read(scan.slot);
			locked = lock_row(table, &scan.slot->tts_tid, scan.snapshot, true, mode) == TM_Ok;
		}
		index_scan_close(&scan);
		if (locked || !found)
			return found;
	}
}

/* Wait for the transaction that inserts or changes the current row of a dirty scan, if there is one. Clears the slot. */
void wait_for_row_owner(IndexScan *scan);

/* Copy the first columns of a row into the current memory context. */
void copy_columns(TupleTableSlot *slot, int columns, Datum *values, bool *nulls);

} // namespace queen

#endif
