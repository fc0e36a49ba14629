/*
 * keyed_rows.cpp: rows that are keyed by tenant, queue and a key. See keyed_rows.h.
 *
 * Raises. Locks: rows, to the end of the transaction, waiting as RowWait specifies. Runs in backends and workers.
 */
#include "timer_store/keyed_rows.h"

#include "server/transactions/locks.h"

namespace queen
{

namespace
{

/* A transaction that fires timers locks its own id, so others can tell without shared memory. */
bool
is_firing(TransactionId xid)
{
	LOCKTAG tag;

	if (!TransactionIdIsNormal(xid))
		return false;
	/* the lock is on the top-level transaction's id */
	tag = lock_tag(LockClass::fire, SubTransGetTopmostTransaction(xid));
	if (!lock_try(tag, ShareLock))
		return true;
	lock_release(tag, ShareLock);
	return false;
}

/* Does a firing transaction hold the row that the slot has pinned? It may have locked it since the scan. */
bool
is_held_by_fire(TupleTableSlot *slot)
{
	const auto [xid, infomask] = row_holder(slot);
	MultiXactMember *members;
	bool firing = false;
	int count;

	if ((infomask & HEAP_XMAX_IS_MULTI) == 0)
		return is_firing(xid);
	/* one subtransaction may have locked the row, and another changed it */
	count = GetMultiXactIdMembers(xid, &members, false, HEAP_XMAX_IS_LOCKED_ONLY(infomask));
	for (int i = 0; i < count && !firing; i++)
		firing = is_firing(members[i].xid);
	return firing;
}

} // namespace

void
keyed_row_begin(const TimerName *name, KeyedRow *row)
{
	*row = {};
	memset(row->nulls, true, sizeof(row->nulls));
	keyed_row_put(row, 0, UUIDPGetDatum(name->tenant));
	keyed_row_put(row, 1, name_datum(name->queue));
	keyed_row_put(row, 2, name_datum(name->key));
}

void
named_scan_start(IndexScan *scan, const KeyedTable *table, Snapshot snapshot, const pg_uuid_t *tenant, Name queue,
				 Name from)
{
	index_scan_open(scan, table->table, table->by_key, snapshot);
	index_scan_set_keys(scan, {tenant, queue});
	if (from.data != nullptr)
		index_scan_add_key(scan, {key_from, from});
	index_scan_start(scan);
}

void
prefix_scan_start(IndexScan *scan, const KeyedTable *table, Snapshot snapshot, const pg_uuid_t *tenant, Name queue,
				  Name prefix)
{
	char *end = name_to_cstring(prefix);
	int size = prefix.size;

	index_scan_open(scan, table->table, table->by_key, snapshot);
	index_scan_set_keys(scan, {tenant, queue, {key_from, prefix}});
	/*
	 * Without an upper bound, the scan would pass all deleted rows up to the next live key. Keys are compared as bytes,
	 * so the bound need not be valid in the encoding.
	 */
	while (size > 0 && end[size - 1] == '\xff')
		size--;
	if (size > 0)
	{
		end[size - 1] = (char) ((unsigned char) end[size - 1] + 1);
		index_scan_add_key(scan, {key_below, Name{end, size}});
	}
	index_scan_start(scan);
}

Name
keyed_row_key(TupleTableSlot *slot)
{
	const text *key = DatumGetTextPP(slot_datum(slot, 2));

	return {VARDATA_ANY(key), (int) VARSIZE_ANY_EXHDR(key)};
}

void
keyed_row_copy(const KeyedTable *table, TupleTableSlot *slot, KeyedRow *row)
{
	Assert(table->columns <= max_named_columns);
	row->tid = slot->tts_tid;
	memset(row->nulls, true, sizeof(row->nulls));
	copy_columns(slot, table->columns, row->values, row->nulls);
}

bool
keyed_row_find(const KeyedTable *table, const TimerName *name, Snapshot snapshot, KeyedRow *row)
{
	const auto copy = [&](TupleTableSlot *slot) { keyed_row_copy(table, slot, row); };

	return find_row(table->table, table->by_key, {name->tenant, name->queue, name->key}, copy, snapshot);
}

TimerLock
keyed_row_lock(const KeyedTable *table, const TimerName *name, RowWait wait, KeyedRow *row)
{
	for (;;)
	{
		TM_Result result = TM_Deleted;
		bool held = false;
		IndexScan scan;
		bool found;

		CHECK_FOR_INTERRUPTS();
		index_scan_open(&scan, table->table, table->by_key);
		found = index_scan_first(&scan, {name->tenant, name->queue, name->key});
		if (found)
		{
			keyed_row_copy(table, scan.slot, row);
			result = lock_row(table->table, &row->tid, scan.snapshot, false);
			held = result == TM_WouldBlock &&
				   (wait == RowWait::nobody || (wait == RowWait::users && is_held_by_fire(scan.slot)));
			if (result == TM_WouldBlock && !held)
				result = lock_row(table->table, &row->tid, scan.snapshot, true);
		}
		index_scan_close(&scan);
		if (!found)
			return TimerLock::absent;
		if (held)
			return TimerLock::held;
		if (result == TM_Ok)
			return TimerLock::locked;
		/* the current command has changed it by SQL, which only the next command can see */
		if (result == TM_SelfModified || result == TM_Invisible)
			CommandCounterIncrement();
	}
}

bool
keyed_row_insert(const KeyedTable *table, const KeyedRow *row)
{
	Assert(CheckRelationLockedByMe(table->table, RowExclusiveLock, true));
	Assert(!row->nulls[0] && !row->nulls[1] && !row->nulls[2]);
	if (insert_row_unless_exists(table->table, table->columns, row->values, row->nulls))
		return true;
	(void) row_has_arrived(
		table->table, table->by_key,
		{DatumGetUUIDP(row->values[0]), DatumGetTextPP(row->values[1]), DatumGetTextPP(row->values[2])}, true);
	return false;
}

void
keyed_row_update(const KeyedTable *table, KeyedRow *row)
{
	Assert(CheckRelationLockedByMe(table->table, RowExclusiveLock, true));
	update_row(table->table, row->tid, table->columns, row->values, row->nulls);
}

void
timer_fire_begin()
{
	lock_wait(lock_tag(LockClass::fire, GetTopTransactionId()), ExclusiveLock);
}

} // namespace queen
