/*
 * index_scan.cpp: reading rows by direct index access. See index_scan.h.
 *
 * Raises. Locks: only tables and indexes that it opens. Runs in backends and workers.
 */
#include "server/tables/index_scan.h"

namespace queen
{

/* The parts of a merged scan. IndexScan::desc is that of the part whose entry was returned last. */
struct MergedScans
{
	struct Part
	{
		Relation index;
		IndexScanDesc desc;
		bool must_advance;
		bool has_entry;
	};

	Part items[3];
	size_t count;

	std::span<Part>
	parts()
	{
		return {items, count};
	}
};

void
index_scan_open(IndexScan *scan, Relation table, Relation index, Snapshot snapshot)
{
	scan->table = table;
	scan->index = index;
	scan->own_snapshot = snapshot == nullptr ? register_latest_snapshot() : nullptr;
	scan->snapshot = snapshot == nullptr ? scan->own_snapshot : snapshot;
	scan->own_table = scan->own_index = false;
	scan->index_lock = NoLock;
	scan->merged = nullptr;
	scan->nkeys = 0;
	scan->slot = table_slot_create(table, nullptr);
	scan->desc = nullptr;
	scan->context = CurrentMemoryContext;
	scan->entries = false;
}

void
index_scan_open(IndexScan *scan, Table table, std::initializer_list<AttrNumber> key, LOCKMODE mode, Snapshot snapshot,
				bool unique)
{
	Relation rel = open_table(table, mode);

	index_scan_open_own(scan, rel, open_index(rel, key, mode, unique), mode, snapshot);
	scan->own_table = true;
}

void
index_scan_open_own(IndexScan *scan, Relation table, Relation index, LOCKMODE mode, Snapshot snapshot)
{
	index_scan_open(scan, table, index, snapshot);
	scan->own_index = true;
	scan->index_lock = mode;
}

void
index_scan_open_merged(IndexScan *scan, Relation table, std::span<const Relation> indexes, LOCKMODE mode,
					   Snapshot snapshot)
{
	index_scan_open_own(scan, table, indexes[0], mode, snapshot);
	scan->own_index = indexes.size() == 1;
	if (scan->own_index)
		return;
	scan->merged = (MergedScans *) palloc0(sizeof(MergedScans));
	Assert(indexes.size() <= lengthof(scan->merged->items));
	for (Relation index : indexes)
		scan->merged->items[scan->merged->count++].index = index;
}

void
index_scan_open_dirty(IndexScan *scan, Relation table, Relation index)
{
	InitDirtySnapshot(scan->dirty);
	index_scan_open(scan, table, index, &scan->dirty);
}

void
index_scan_add_key(IndexScan *scan, IndexKey key)
{
	static constexpr struct
	{
		Oid type;
		RegProcedure by_strategy[BTMaxStrategyNumber];
	} comparisons[] = {
		{INT8OID, {F_INT8LT, F_INT8LE, F_INT8EQ, F_INT8GE, F_INT8GT}},
		{INT2OID, {F_INT2LT, F_INT2LE, F_INT2EQ, F_INT2GE, F_INT2GT}},
		{TIMESTAMPTZOID, {F_TIMESTAMPTZ_LT, F_TIMESTAMPTZ_LE, F_TIMESTAMPTZ_EQ, F_TIMESTAMPTZ_GE, F_TIMESTAMPTZ_GT}},
		{UUIDOID, {F_UUID_LT, F_UUID_LE, F_UUID_EQ, F_UUID_GE, F_UUID_GT}},
		{TEXTOID, {F_TEXT_LT, F_TEXT_LE, F_TEXTEQ, F_TEXT_GE, F_TEXT_GT}},
	};
	const ScanKeyData *last = scan->nkeys > 0 ? &scan->keys[scan->nkeys - 1] : nullptr;
	const int column = last == nullptr ? 1 : last->sk_attno + (last->sk_strategy == BTEqualStrategyNumber);
	const Oid type = scan->index->rd_opcintype[column - 1];
	const bool by_reference = type == TEXTOID || type == UUIDOID;
	const Datum value = by_reference	  ? key.datum
						: type == INT2OID ? Int16GetDatum((int16) key.integer)
										  : Int64GetDatum(key.integer);

	Assert(scan->nkeys < max_scan_keys && column <= IndexRelationGetNumberOfKeyAttributes(scan->index));
	for (const auto &comparison : comparisons)
		if (comparison.type == type && by_reference == (key.datum != 0))
		{
			ScanKeyEntryInitialize(&scan->keys[scan->nkeys++], 0, (AttrNumber) column, key.strategy, InvalidOid,
								   type == TEXTOID ? C_COLLATION_OID : InvalidOid,
								   comparison.by_strategy[key.strategy - 1], value);
			return;
		}
	ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("column %d of index \"%s\" has an unexpected type", column,
															RelationGetRelationName(scan->index))));
}

void
index_scan_set_keys(IndexScan *scan, IndexKeys keys)
{
	scan->nkeys = 0;
	for (const IndexKey &key : keys)
		index_scan_add_key(scan, key);
}

/*
 * The snapshot for the access method. It takes predicate locks for any MVCC snapshot, so a lookup gets one that returns
 * all versions that are not dead yet, and index_scan_next picks the visible ones.
 */
static Snapshot
snapshot_to_fetch(const IndexScan *scan)
{
	static constinit SnapshotData not_dead = {};

	if (!IsolationIsSerializable() || !IsMVCCSnapshot(scan->snapshot) ||
		(scan->own_snapshot == nullptr && !table_is_open_to_write(scan->table)))
		return scan->snapshot;
	InitNonVacuumableSnapshot(not_dead, GlobalVisTestFor(scan->table));
	return &not_dead;
}

static IndexScanDesc
restart(IndexScan *scan, Relation index, IndexScanDesc desc)
{
	Snapshot snapshot = snapshot_to_fetch(scan);

	if (desc == nullptr || desc->numberOfKeys != scan->nkeys)
	{
		if (desc != nullptr)
			index_endscan(desc);
		desc = index_beginscan(scan->table, index, snapshot, nullptr, scan->nkeys, 0, SO_NONE);
	}
	desc->xs_snapshot = snapshot;
	/* the access method makes room for entries when it starts */
	desc->xs_want_itup = scan->entries || scan->merged != nullptr;
	/* a dead entry serves as well as a live one, and whole pages of them may follow */
	desc->ignore_killed_tuples &= !scan->entries;
	index_rescan(desc, scan->keys, scan->nkeys, nullptr, 0);
	return desc;
}

void
index_scan_start(IndexScan *scan)
{
	MemoryContext caller = MemoryContextSwitchTo(scan->context);

	if (scan->merged == nullptr)
		scan->desc = restart(scan, scan->index, scan->desc);
	else
		for (MergedScans::Part &part : scan->merged->parts())
		{
			part.desc = scan->desc = restart(scan, part.index, part.desc);
			part.must_advance = true;
		}
	MemoryContextSwitchTo(caller);
}

void
index_scan_start(IndexScan *scan, IndexKeys keys)
{
	index_scan_set_keys(scan, keys);
	index_scan_start(scan);
}

static bool
seeks_one_row(const IndexScan *scan)
{
	const Form_pg_index index = scan->index->rd_index;

	return index->indisunique && scan->nkeys == index->indnkeyatts && IsMVCCSnapshot(scan->snapshot) &&
		   scan->keys[scan->nkeys - 1].sk_strategy == BTEqualStrategyNumber;
}

bool
index_scan_first(IndexScan *scan, IndexKeys keys, ScanDirection direction)
{
	index_scan_start(scan, keys);
	/* a row's versions are in the order of their positions, so the one that is visible tends to be the last */
	return index_scan_next(scan, seeks_one_row(scan) ? BackwardScanDirection : direction);
}

void
index_scan_set_snapshot(IndexScan *scan, Snapshot snapshot)
{
	Assert(scan->merged == nullptr);
	scan->snapshot = snapshot;
	if (scan->desc != nullptr)
		scan->desc->xs_snapshot = snapshot;
}

static int64
integer_of_entry(IndexScanDesc desc, int column)
{
	bool isnull;
	const Datum value = index_getattr(desc->xs_itup, column + 1, desc->xs_itupdesc, &isnull);

	Assert(!isnull && TupleDescAttr(desc->xs_itupdesc, column)->attbyval);
	return desc->indexRelation->rd_opcintype[column] == INT2OID ? DatumGetInt16(value) : DatumGetInt64(value);
}

/* The order of a B-tree: by the key, and then by the row's place. */
static bool
entry_precedes(IndexScanDesc a, IndexScanDesc b)
{
	for (int column = 0; column < IndexRelationGetNumberOfKeyAttributes(a->indexRelation); column++)
	{
		const int64 of_a = integer_of_entry(a, column);
		const int64 of_b = integer_of_entry(b, column);

		if (of_a != of_b)
			return of_a < of_b;
	}
	return ItemPointerCompare(&a->xs_heaptid, &b->xs_heaptid) < 0;
}

/* Entries are merged, not rows: to find the next row of each part, a scan might have to pass many dead ones. */
static bool
next_entry(IndexScan *scan, ScanDirection direction)
{
	MergedScans::Part *first = nullptr;

	if (scan->merged == nullptr)
		return index_getnext_tid(scan->desc, direction) != nullptr;
	for (MergedScans::Part &part : scan->merged->parts())
	{
		if (part.must_advance)
			part.has_entry = index_getnext_tid(part.desc, direction) != nullptr;
		part.must_advance = false;
		if (part.has_entry &&
			(first == nullptr || entry_precedes(part.desc, first->desc) == ScanDirectionIsForward(direction)))
			first = &part;
	}
	if (first == nullptr)
		return false;
	first->must_advance = true;
	scan->desc = first->desc;
	return true;
}

static bool
next_version(IndexScan *scan, ScanDirection direction)
{
	if (scan->merged == nullptr)
		return index_getnext_slot(scan->desc, direction, scan->slot);
	while (scan->desc->xs_heap_continue || next_entry(scan, direction))
		if (index_fetch_heap(scan->desc, scan->slot))
			return true;
	return false;
}

bool
index_scan_next(IndexScan *scan, ScanDirection direction)
{
	MemoryContext caller;
	bool found;

	do
	{
		CHECK_FOR_INTERRUPTS();
		caller = MemoryContextSwitchTo(scan->context);
		found = next_version(scan, direction);
		MemoryContextSwitchTo(caller);
	} while (found && scan->desc->xs_snapshot != scan->snapshot &&
			 !table_tuple_satisfies_snapshot(scan->table, scan->slot, scan->snapshot));
	return found;
}

bool
index_scan_next_within(IndexScan *scan, ScanDirection direction, int64 *entries)
{
	MemoryContext caller = MemoryContextSwitchTo(scan->context);
	bool found = false;

	while (!found && --*entries >= 0 && (scan->desc->xs_heap_continue || next_entry(scan, direction)))
	{
		CHECK_FOR_INTERRUPTS();
		found = index_fetch_heap(scan->desc, scan->slot) &&
				(scan->desc->xs_snapshot == scan->snapshot ||
				 table_tuple_satisfies_snapshot(scan->table, scan->slot, scan->snapshot));
	}
	MemoryContextSwitchTo(caller);
	return found;
}

bool
index_scan_next_entry(IndexScan *scan, ScanDirection direction)
{
	MemoryContext caller = MemoryContextSwitchTo(scan->context);
	const bool found = next_entry(scan, direction);

	MemoryContextSwitchTo(caller);
	return found;
}

Datum
index_scan_entry(const IndexScan *scan, AttrNumber column)
{
	bool isnull;

	return index_getattr(scan->desc->xs_itup, column, scan->desc->xs_itupdesc, &isnull);
}

void
index_scan_close(IndexScan *scan)
{
	if (scan->merged != nullptr)
	{
		for (MergedScans::Part &part : scan->merged->parts())
		{
			if (part.desc != nullptr)
				index_endscan(part.desc);
			index_close(part.index, scan->index_lock);
		}
		pfree(scan->merged);
	}
	else if (scan->desc != nullptr)
		index_endscan(scan->desc);
	scan->desc = nullptr;
	ExecDropSingleTupleTableSlot(scan->slot);
	if (scan->own_snapshot != nullptr)
		UnregisterSnapshot(scan->own_snapshot);
	if (scan->own_index)
		index_close(scan->index, scan->index_lock);
	if (scan->own_table)
		table_close(scan->table, NoLock);
}

bool
index_scan_newest(IndexScan *scan, HintCache *cache, int64 key1, int64 key2, AttrNumber table_column)
{
	/* Fibonacci hashing: ids are dense, the product's high bits are spread */
	const uint64 mixed = ((uint64) key1 * UINT64CONST(31) + (uint64) key2) * UINT64CONST(0x9e3779b97f4a7c15);
	HintCache::Entry *hint = &cache->entries[(mixed >> 32) % HintCache::size];
	const int prefix = scan->nkeys;
	bool found = false;

	if (hint->key[0] == key1 && hint->key[1] == key2 && hint->newest > 0)
	{
		index_scan_add_key(scan, {key_from, hint->newest});
		index_scan_start(scan);
		found = index_scan_next(scan, BackwardScanDirection);
		scan->nkeys = prefix;
	}
	/* the hinted row may have been rolled back or deleted */
	if (!found)
	{
		index_scan_start(scan);
		found = index_scan_next(scan, BackwardScanDirection);
	}
	if (found)
		*hint = {{key1, key2}, slot_int8(scan->slot, table_column - 1)};
	return found;
}

int64
index_count_rows(Relation table, Relation index, IndexKeys keys)
{
	IndexScan scan;
	int64 count = 0;

	index_scan_open(&scan, table, index);
	index_scan_start(&scan, keys);
	while (index_scan_next(&scan))
		count++;
	index_scan_close(&scan);
	return count;
}

bool
find_row(Table table, std::initializer_list<AttrNumber> key, LOCKMODE mode, IndexKeys keys,
		 FunctionRef<void(TupleTableSlot *)> read, Snapshot snapshot, bool unique)
{
	IndexScan scan;

	index_scan_open(&scan, table, key, mode, snapshot, unique);
	const bool found = index_scan_first(&scan, keys);

	if (found)
		read(scan.slot);
	index_scan_close(&scan);
	return found;
}

bool
table_has_row(Table table, std::initializer_list<AttrNumber> key, IndexKeys keys, Snapshot snapshot, bool unique)
{
	return find_row(
		table, key, AccessShareLock, keys, [](TupleTableSlot *) {}, snapshot, unique);
}

void
relation_each(Relation table, Snapshot snapshot, FunctionRef<void(TupleTableSlot *)> visit)
{
	TupleTableSlot *slot = table_slot_create(table, nullptr);
	Snapshot used = snapshot != nullptr ? snapshot : register_latest_snapshot();
	TableScanDesc scan = table_beginscan(table, used, 0, nullptr, SO_NONE);

	while (table_scan_getnextslot(scan, ForwardScanDirection, slot))
	{
		CHECK_FOR_INTERRUPTS();
		visit(slot);
	}
	table_endscan(scan);
	if (snapshot == nullptr)
		UnregisterSnapshot(used);
	ExecDropSingleTupleTableSlot(slot);
}

void
table_each(Table which, Snapshot snapshot, FunctionRef<void(TupleTableSlot *)> visit)
{
	Relation table = open_table(which, AccessShareLock);

	relation_each(table, snapshot, visit);
	table_close(table, NoLock);
}

void
blocks_each(Relation table, Snapshot snapshot, BlockNumber first, BlockNumber last,
			FunctionRef<bool(TupleTableSlot *)> visit, ScanDirection direction)
{
	TupleTableSlot *slot = table_slot_create(table, nullptr);
	ItemPointerData from;
	ItemPointerData to;

	ItemPointerSet(&from, first, FirstOffsetNumber);
	ItemPointerSet(&to, last, MaxOffsetNumber);
	TableScanDesc scan = table_beginscan_tidrange(table, snapshot, &from, &to, SO_NONE);

	while (table_scan_getnextslot_tidrange(scan, direction, slot) && visit(slot))
		CHECK_FOR_INTERRUPTS();
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
}

Snapshot
register_latest_snapshot()
{
	return RegisterSnapshot(GetLatestSnapshot());
}

} // namespace queen
