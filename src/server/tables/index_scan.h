/*
 * index_scan.h: reading rows by direct index access, without planner, SPI or permission checks.
 *
 * No plan can change for the worse, and search_path has no effect. The caller checks what SQL would: see guards.h.
 * All of these raise. Scans are plain structs, which an abort cleans up (resource owner, memory context).
 *
 * Under SERIALIZABLE, a lookup takes no predicate locks, like the check of INSERT ... ON CONFLICT: row locks and unique
 * indexes order the writers. A scan is a lookup if it takes its own snapshot, or if its table was opened for writing. A
 * function that reports rows to its caller therefore opens the table for reading, and passes a snapshot.
 */
#ifndef QUEEN_SERVER_TABLES_INDEX_SCAN_H
#define QUEEN_SERVER_TABLES_INDEX_SCAN_H

#include "core/types.h"
#include "server/calls/errors.h"
#include "server/function_ref.h"
#include "server/pg.h"
#include "server/tables/relations.h"

namespace queen
{

inline constexpr int max_scan_keys = 4;

/* An index scan that fetches whole rows. */
struct IndexScan
{
	Relation table;
	Relation index;
	IndexScanDesc desc;
	TupleTableSlot *slot;
	ScanKeyData keys[max_scan_keys];
	int nkeys;
	Snapshot snapshot;
	MemoryContext context; /* where the access method keeps its state: the one in which the scan was opened */
	bool entries;		   /* index_scan_next_entry will be used */
	Snapshot own_snapshot; /* to unregister when the scan is closed, or null */
	bool own_table;		   /* to close with the scan */
	bool own_index;
	LOCKMODE index_lock;		/* which is released then */
	struct MergedScans *merged; /* null for a single index */
	SnapshotData dirty; /* in a dirty scan, the transactions inserting (xmin) or changing (xmax) the current row */
};

/* A condition on a column of the index. Integers serve for smallint, bigint and timestamptz. */
struct IndexKey
{
	int64 integer = 0;
	Datum datum = 0; /* of text and uuid */
	StrategyNumber strategy = BTEqualStrategyNumber;

	IndexKey(int64 value) : integer(value)
	{
	}
	IndexKey(const pg_uuid_t *value) : datum(PointerGetDatum(value))
	{
	}
	IndexKey(const core::Uuid *value) : datum(PointerGetDatum(value))
	{
	}
	IndexKey(const text *value) : datum(PointerGetDatum(value))
	{
	}
	IndexKey(Name value) : datum(name_datum(value))
	{
	}
	IndexKey(StrategyNumber how, IndexKey key) : integer(key.integer), datum(key.datum), strategy(how)
	{
	}
};

inline constexpr StrategyNumber key_below = BTLessStrategyNumber;
inline constexpr StrategyNumber key_up_to = BTLessEqualStrategyNumber;
inline constexpr StrategyNumber key_from = BTGreaterEqualStrategyNumber;
inline constexpr StrategyNumber key_above = BTGreaterStrategyNumber;

/* Values of the leading columns, then bounds of the next one: {log_id, {key_from, first}, {key_below, end}}. */
using IndexKeys = std::initializer_list<IndexKey>;

/*
 * Open a scan with a snapshot that stays registered, or a dirty one that stays in place, until the scan is closed.
 * Without one, the scan takes the latest snapshot.
 */
void index_scan_open(IndexScan *scan, Relation table, Relation index, Snapshot snapshot = nullptr);

/* The same, and open the table and its index on these columns (from 1), too. See open_index. */
void index_scan_open(IndexScan *scan, Table table, std::initializer_list<AttrNumber> key, LOCKMODE mode,
					 Snapshot snapshot = nullptr, bool unique = true);

/* The same for an index that was opened in this mode. The scan closes and unlocks it. */
void index_scan_open_own(IndexScan *scan, Relation table, Relation index, LOCKMODE mode, Snapshot snapshot);

/*
 * Open a scan of up to three indexes on the same integer columns, as if they were one. No row may be in two of them. The
 * scan closes and unlocks them, and its direction may change only when it starts over. It keeps a page of each pinned, for which
 * VACUUM would wait, so do not wait long while it is open.
 */
void index_scan_open_merged(IndexScan *scan, Relation table, std::span<const Relation> indexes, LOCKMODE mode,
							Snapshot snapshot);

/* Open a scan that also sees what running transactions have written. */
void index_scan_open_dirty(IndexScan *scan, Relation table, Relation index);

/* Set the keys for the next start; add one to them. */
void index_scan_set_keys(IndexScan *scan, IndexKeys keys);
void index_scan_add_key(IndexScan *scan, IndexKey key);

/* Start over, with the keys that are set or with these. */
void index_scan_start(IndexScan *scan);
void index_scan_start(IndexScan *scan, IndexKeys keys);

/* Start over and fetch the first row. A whole unique key finds its row without visiting all the older versions. */
bool index_scan_first(IndexScan *scan, IndexKeys keys, ScanDirection direction = ForwardScanDirection);

/* Switch to another registered snapshot; index_scan_start must follow. */
void index_scan_set_snapshot(IndexScan *scan, Snapshot snapshot);

/* Fetch the next row into scan->slot. Returns false at the end. */
bool index_scan_next(IndexScan *scan, ScanDirection direction = ForwardScanDirection);

/* The same, but visit at most so many entries, live or dead. *entries is counted down, and negative if that ended it. */
bool index_scan_next_within(IndexScan *scan, ScanDirection direction, int64 *entries);

/*
 * Fetch the next index entry, live or dead, without reading the table. Set scan->entries before index_scan_start.
 * index_scan_entry returns a non-null column of it (from 1), valid until the next call.
 */
bool index_scan_next_entry(IndexScan *scan, ScanDirection direction);
Datum index_scan_entry(const IndexScan *scan, AttrNumber column);

void index_scan_close(IndexScan *scan);

/*
 * Where this backend last saw the newest entry of each key. A btree scan reads all matches on a leaf page before it
 * returns the first, so starting at a hint skips hundreds of old entries. If that finds nothing, the search is repeated
 * without the hint.
 */
struct HintCache
{
	static constexpr int size = 8192; /* untouched pages cost nothing */
	struct Entry
	{
		int64 key[2];
		int64 newest;
	} entries[size];
};

/*
 * Fetch the row with the scan's keys that has the greatest value in the next index column, a bigint (table_column, from
 * 1). key1 and key2 identify the keys in the cache.
 */
bool index_scan_newest(IndexScan *scan, HintCache *cache, int64 key1, int64 key2, AttrNumber table_column);

/* The latest snapshot, registered; release with UnregisterSnapshot. */
Snapshot register_latest_snapshot();

/* A column (from 0) that is not null. */
inline Datum
slot_datum(TupleTableSlot *slot, int column)
{
	bool isnull;

	return slot_getattr(slot, column + 1, &isnull);
}

/* The same of type bigint or timestamptz. */
inline int64
slot_int8(TupleTableSlot *slot, int column)
{
	return DatumGetInt64(slot_datum(slot, column));
}

/* A copy of a column of type text, or null. */
inline char *
slot_cstring(TupleTableSlot *slot, int column)
{
	return slot_attisnull(slot, column + 1) ? nullptr : TextDatumGetCString(slot_datum(slot, column));
}

/* Call read(slot) for the first row with these keys, by default in the latest snapshot. Returns false if there is none. */
template <typename Read>
bool
find_row(Relation table, Relation index, IndexKeys keys, Read read, Snapshot snapshot = nullptr,
		 ScanDirection direction = ForwardScanDirection)
{
	IndexScan scan;

	index_scan_open(&scan, table, index, snapshot);
	const bool found = index_scan_first(&scan, keys, direction);

	if (found)
		read(scan.slot);
	index_scan_close(&scan);
	return found;
}

/* The same, and open the table and its index on these columns, too. */
bool find_row(Table table, std::initializer_list<AttrNumber> key, LOCKMODE mode, IndexKeys keys,
			  FunctionRef<void(TupleTableSlot *)> read, Snapshot snapshot = nullptr, bool unique = true);

bool table_has_row(Table table, std::initializer_list<AttrNumber> key, IndexKeys keys, Snapshot snapshot = nullptr,
				   bool unique = true);

/* Count the rows with these keys in the latest snapshot. */
int64 index_count_rows(Relation table, Relation index, IndexKeys keys);

/* Call visit(slot) for each row of a table that the snapshot sees, in no order. Null is the latest snapshot. */
void relation_each(Relation table, Snapshot snapshot, FunctionRef<void(TupleTableSlot *)> visit);
void table_each(Table which, Snapshot snapshot, FunctionRef<void(TupleTableSlot *)> visit);

/* The same for the blocks from first to last, until visit returns false. */
void blocks_each(Relation table, Snapshot snapshot, BlockNumber first, BlockNumber last,
				 FunctionRef<bool(TupleTableSlot *)> visit, ScanDirection direction = ForwardScanDirection);

} // namespace queen

#endif
