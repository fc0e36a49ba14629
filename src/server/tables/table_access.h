/*
 * table_access.h: inspecting, locking and writing rows without SQL. index_scan.h reads them.
 *
 * The caller checks what SQL would: see guards.h. All of these raise. Writers are plain structs, which an abort cleans
 * up (resource owner, memory context).
 */
#ifndef QUEEN_SERVER_TABLES_TABLE_ACCESS_H
#define QUEEN_SERVER_TABLES_TABLE_ACCESS_H

#include "server/pg.h"
#include "server/tables/altered_tables.h"
#include "server/tables/index_scan.h"

namespace queen
{

/* The state of the transaction that inserted a row which a dirty scan returned. */
enum class RowOwner
{
	committed,
	running, /* including our own */
};
RowOwner dirty_row_owner(const SnapshotData *dirty, TupleTableSlot *slot);

/* Did this transaction insert the row? It may still be rolled back, however visible it is to us. */
bool row_is_own(TupleTableSlot *slot);

/* The transaction that inserted the row version; FrozenTransactionId when that is long ago. */
TransactionId row_inserter(TupleTableSlot *slot);

/*
 * Did all running statements of this database begin after the row was committed? False proves nothing: any held
 * snapshot, even on a standby, delays this.
 */
bool row_is_known_to_all(Relation table, TupleTableSlot *slot);

/* Has any transaction, even an aborted one, updated or deleted the row? If it is uncommitted, only its inserter can. */
bool row_is_replaced(TupleTableSlot *slot);

/* The transaction or multixact that last locked or changed a row, and how. */
struct RowHolder
{
	TransactionId xmax; /* raw */
	uint16 infomask;
};

/* Reads both fields under the buffer's lock, since the slot only pins the page. */
RowHolder row_holder(TupleTableSlot *slot);

/* Has another running transaction locked, updated or deleted the row? */
bool row_is_locked(TupleTableSlot *slot);

/* That transaction, or an invalid id. */
TransactionId row_locker(TupleTableSlot *slot);

bool row_is_locked_by_us(TupleTableSlot *slot);

/* Is it locked, or has this transaction or a committed one updated or deleted it since? Cheaper than a write that fails. */
bool row_is_taken(TupleTableSlot *slot);

/* Fetch from where a row once was; it may now be another one. After false, the caller must search an index. */
bool fetch_row_at(Relation table, ItemPointerData tid, Snapshot snapshot, TupleTableSlot *slot);

/* Inserts and updates rows of one table, maintaining its indexes and what users have added to it (altered_tables.h). */
struct TableWriter
{
	Relation table;
	int columns;	/* the length of the caller's arrays */
	EState *estate; /* null unless the executor is needed */
	ResultRelInfo *rri;
	ResourceOwner owner;		  /* of its indexes */
	struct TableIndexes *indexes; /* null until they are opened: index_writer.h */
	AlteredTable *altered;		  /* null: nothing */
	List *arbiters;				  /* the unique indexes of the extension */
	TupleTableSlot *slot;
};

/* speculative: table_writer_insert_unless_exists will be used */
void table_writer_open(TableWriter *writer, Relation table, int columns, bool speculative);
void table_writer_close(TableWriter *writer);

/* Is the primary key the only index? Then an insertion opens no other. */
bool table_writer_has_only_primary_key(const TableWriter *writer);

/* Cheaper for updates that tend to be heap-only: the indexes are opened when the first entry is needed. */
void table_writer_open_to_update(TableWriter *writer, Relation table, int columns);

/* Insert; a duplicate key waits for the other inserter and raises, as INSERT does. */
void table_writer_insert(TableWriter *writer, const Datum *values, const bool *nulls);

/* Rows that are inserted together, which saves page locks and WAL. */
struct RowBatch
{
	static constexpr int size = 64;
	static constexpr Size max_bytes = 1024 * 1024;
	TupleTableSlot *slots[size];
	int made; /* slots */
	int count;
	Size bytes;
};

/* Copy a row into the batch. It is inserted, and a duplicate key raises, when the batch is full or flushed. */
void table_writer_add(TableWriter *writer, RowBatch *batch, const Datum *values, const bool *nulls);
void table_writer_flush(TableWriter *writer, RowBatch *batch);
void row_batch_close(RowBatch *batch);

/* Insert, or return false at once if a committed or running transaction has taken a unique key. */
bool table_writer_insert_unless_exists(TableWriter *writer, const Datum *values, const bool *nulls);

/* Replace the row at tid, which this transaction has locked. Ends with CommandCounterIncrement. */
void table_writer_update(TableWriter *writer, ItemPointer tid, const Datum *values, const bool *nulls);

/*
 * Update the visible row version at tid. Returns false at once if another transaction has locked or changed it. The
 * caller must call CommandCounterIncrement.
 */
bool table_writer_update_unless_locked(TableWriter *writer, ItemPointer tid, const Datum *values, const bool *nulls);

/* Write a single row, as a writer would. All end with CommandCounterIncrement. */
void insert_row(Relation table, int columns, const Datum *values, const bool *nulls);
bool insert_row_unless_exists(Relation table, int columns, const Datum *values, const bool *nulls);
void update_row(Relation table, ItemPointerData tid, int columns, const Datum *values, const bool *nulls);

/* Delete the row at tid, which this transaction has locked. Ends with CommandCounterIncrement. */
void delete_row(Relation table, ItemPointer tid);

/* Delete the row version at tid. Returns false at once if another transaction has locked or changed it. */
bool delete_row_unless_locked(Relation table, ItemPointer tid, Snapshot snapshot);

/* The same for cleanups. If a constraint keeps the row, returns false and increments *kept; the first time it warns. */
bool delete_row_unless_kept(Relation table, ItemPointer tid, Snapshot snapshot, int *kept);

/* Delete the row version at tid, which no other transaction can be changing. */
void delete_row_seen(Relation table, ItemPointer tid, Snapshot snapshot);

/* Like delete_row_unless_locked, but waits for locks. Returns false if the row was deleted or updated. */
bool delete_row_unless_changed(Relation table, ItemPointer tid, Snapshot snapshot);

/* Lock the row version at tid, found with snapshot, FOR UPDATE unless said otherwise. Waits only when asked to. */
TM_Result lock_row(Relation table, ItemPointer tid, Snapshot snapshot, bool wait,
				   LockTupleMode mode = LockTupleExclusive);

/* Like find_row, and lock the row, waiting if necessary. The last call of read is for the locked version. */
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

/* Wait for any transaction that is inserting or changing the current row of a dirty scan. Ends the scan. */
void wait_for_row_owner(IndexScan *scan);

/* Does a row have these keys, even an uncommitted one? If asked to, wait for the transaction that is inserting it. */
bool row_has_arrived(Relation table, Relation index, IndexKeys keys, bool wait);

/* Fill arrays from the first columns of a row. The datums point into the slot. */
void read_columns(TupleTableSlot *slot, int columns, Datum *values, bool *nulls);

/* Copy the first columns of a row into the current memory context. */
void copy_columns(TupleTableSlot *slot, int columns, Datum *values, bool *nulls);

} // namespace queen

#endif
