/*
 * era_table.cpp: era tables. See era_table.h and era_table.README.md.
 *
 * Raises. Locks: the state row, as requested, and a new identity's key. Runs in backends and workers.
 */
#include "server/tables/era_table.h"

namespace queen
{

/* column indexes (from 0) of era and changes */
static int
era_column(const EraTable *def)
{
	return def->nkeys;
}

static int
changes_column(const EraTable *def)
{
	return def->nkeys + 1;
}

static void
open_state(EraHandle *handle, const EraTable *def, LOCKMODE mode)
{
	handle->def = def;
	handle->state = open_table(def->state, mode);
	handle->mode = mode;
	Assert(def->nkeys == 2 || def->nkeys == era_max_keys);
	handle->state_index =
		def->nkeys == 2 ? open_index(handle->state, {1, 2, 3}, mode) : open_index(handle->state, {1, 2, 3, 4}, mode);
	handle->scan_open = false;
	handle->writer_open = false;
	handle->identity_writer_open = false;
}

void
era_open(EraHandle *handle, const EraTable *def)
{
	open_state(handle, def, RowExclusiveLock);
}

void
era_open_to_read(EraHandle *handle, const EraTable *def)
{
	open_state(handle, def, AccessShareLock);
}

void
era_close(EraHandle *handle)
{
	era_release_snapshot(handle);
	if (handle->writer_open)
		table_writer_close(&handle->writer);
	if (handle->identity_writer_open)
	{
		table_writer_close(&handle->identity_writer);
		table_close(handle->identity_writer.table, NoLock);
	}
	index_close(handle->state_index, handle->mode);
	table_close(handle->state, NoLock);
}

void
era_identity_scan_open(IndexScan *scan, const EraHandle *handle, bool dirty)
{
	Relation table = open_table(handle->def->identity, handle->mode);
	Relation index =
		handle->def->nkeys == 2 ? open_index(table, {1, 2}, handle->mode) : open_index(table, {1, 2, 3}, handle->mode);

	if (dirty)
		index_scan_open_dirty(scan, table, index);
	else
		index_scan_open(scan, table, index);
	scan->own_table = scan->own_index = true;
	scan->index_lock = handle->mode;
}

static void
add_keys(const EraHandle *handle, IndexScan *scan)
{
	for (int i = 0; i < handle->def->nkeys; i++)
		index_scan_add_key(scan, handle->keys[i]);
}

/* Fetch the identity with a newly opened scan. */
static bool
find_identity(const EraHandle *handle, IndexScan *scan)
{
	add_keys(handle, scan);
	index_scan_start(scan);
	return index_scan_next(scan);
}

/* No state is visible. Is the object being created, or was it created after the snapshot? */
static EraSeek
look_for_identity(EraHandle *handle)
{
	IndexScan scan;
	EraSeek result = EraSeek::absent;

	era_identity_scan_open(&scan, handle, true);
	if (find_identity(handle, &scan))
		result = TransactionIdIsValid(scan.dirty.xmin) ? EraSeek::running : EraSeek::stale;
	index_scan_close(&scan);
	return result;
}

void
era_wait_for_creator(EraHandle *handle)
{
	IndexScan scan;

	era_identity_scan_open(&scan, handle, true);
	if (find_identity(handle, &scan))
		wait_for_row_owner(&scan);
	index_scan_close(&scan);
}

void
era_release_snapshot(EraHandle *handle)
{
	if (handle->scan_open)
		index_scan_close(&handle->scan);
	handle->scan_open = false;
}

/* Fetch the newest visible era with a newly opened scan. This never visits the dead versions of older eras. */
static bool
find_newest(EraHandle *handle)
{
	static constinit HintCache cache = {};
	const int nkeys = handle->def->nkeys;
	const auto era = (AttrNumber) (era_column(handle->def) + 1);

	add_keys(handle, &handle->scan);
	return index_scan_newest(&handle->scan, &cache, handle->keys[0],
							 nkeys > 2 ? handle->keys[1] << 32 | handle->keys[2] : handle->keys[1], era);
}

static EraSeek
seek(EraHandle *handle, const int64 *keys, Snapshot snapshot)
{
	const EraTable *def = handle->def;

	Assert(snapshot == nullptr || IsMVCCSnapshot(snapshot));
	for (int i = 0; i < def->nkeys; i++)
		handle->keys[i] = keys[i];
	era_release_snapshot(handle);
	index_scan_open(&handle->scan, handle->state, handle->state_index, snapshot);
	handle->scan_open = true;
	if (!find_newest(handle))
		return look_for_identity(handle);

	read_columns(handle->scan.slot, def->columns, handle->values, handle->nulls);
	handle->tid = handle->scan.slot->tts_tid;
	return EraSeek::found;
}

EraSeek
era_seek(EraHandle *handle, std::initializer_list<int64> keys, Snapshot snapshot)
{
	Assert((int) keys.size() == handle->def->nkeys);
	return seek(handle, keys.begin(), snapshot);
}

/* A clean state table has about three pages per page of identities. Above this ratio it is mostly dead. */
static constexpr BlockNumber bloated_ratio = 16;

void
era_each(EraHandle *handle, Snapshot snapshot, FunctionRef<void(const Datum *values, const bool *nulls)> fn)
{
	Relation identity = open_table(handle->def->identity, handle->mode);
	const bool seeks =
		RelationGetNumberOfBlocks(handle->state) / bloated_ratio > RelationGetNumberOfBlocks(identity) + 1;

	relation_each(seeks ? identity : handle->state, snapshot, [&](TupleTableSlot *slot) {
		int64 keys[era_max_keys] = {};

		slot_getallattrs(slot);
		if (!seeks)
			return fn(slot->tts_values, slot->tts_isnull);
		for (int i = 0; i < handle->def->nkeys; i++)
			keys[i] = DatumGetInt64(slot->tts_values[i]);
		if (seek(handle, keys, snapshot) == EraSeek::found)
			fn(handle->values, handle->nulls);
		era_release_snapshot(handle);
	});
	table_close(identity, NoLock);
}

bool
era_each_version(EraHandle *handle, std::initializer_list<int64> keys, FunctionRef<void(TupleTableSlot *)> fn)
{
	Snapshot snapshot = register_latest_snapshot();
	bool found = era_seek(handle, keys, snapshot) == EraSeek::found;
	int64 era = found ? DatumGetInt64(handle->values[era_column(handle->def)]) : 0;

	era_release_snapshot(handle);
	UnregisterSnapshot(snapshot);
	if (found)
	{
		IndexScan scan;

		/* from that era on: older ones are dead, and may be many */
		index_scan_open_dirty(&scan, handle->state, handle->state_index);
		add_keys(handle, &scan);
		index_scan_add_key(&scan, {key_from, era});
		index_scan_start(&scan);
		while (index_scan_next(&scan))
			fn(scan.slot);
		index_scan_close(&scan);
	}
	return found;
}

EraLock
era_lock(EraHandle *handle, bool wait)
{
	ItemPointerData tid = handle->tid;
	TM_Result result;

	/* the snapshot keeps the version that was read from being pruned */
	Assert(handle->scan_open && IsMVCCSnapshot(handle->scan.snapshot));
	result = lock_row(handle->state, &tid, handle->scan.snapshot, wait);
	switch (result)
	{
		case TM_Ok:
			return EraLock::ok;
		case TM_Updated:
		case TM_Deleted:
			return EraLock::changed;
		case TM_WouldBlock:
		case TM_BeingModified:
			return EraLock::locked;
		case TM_SelfModified:
		case TM_Invisible:
			break;
	}
	ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("unexpected result %d of a row lock in table \"%s\"",
															(int) result, RelationGetRelationName(handle->state))));
}

static TableWriter *
state_writer(EraHandle *handle)
{
	if (!handle->writer_open)
	{
		table_writer_open_to_update(&handle->writer, handle->state, handle->def->columns);
		handle->writer_open = true;
	}
	return &handle->writer;
}

void
era_update(EraHandle *handle)
{
	const EraTable *def = handle->def;
	int64 changes = DatumGetInt64(handle->values[changes_column(def)]) + 1;

	handle->values[changes_column(def)] = Int64GetDatum(changes);
	handle->values[era_column(def)] = Int64GetDatum(changes / era_length);
	table_writer_update(state_writer(handle), &handle->tid, handle->values, handle->nulls);
}

bool
era_create(EraHandle *handle)
{
	const EraTable *def = handle->def;
	Datum values[era_max_keys + 1];
	bool nulls[era_max_keys + 1] = {};

	for (int i = 0; i < def->nkeys; i++)
		values[i] = Int64GetDatum(handle->keys[i]);
	values[def->nkeys] = TimestampTzGetDatum(GetCurrentTimestamp());
	if (!handle->identity_writer_open)
	{
		table_writer_open(&handle->identity_writer, open_table(def->identity, handle->mode), def->nkeys + 1, true);
		handle->identity_writer_open = true;
	}
	return table_writer_insert_unless_exists(&handle->identity_writer, values, nulls);
}

void
era_delete(EraHandle *handle)
{
	IndexScan scan;

	era_identity_scan_open(&scan, handle, false);
	delete_row(handle->state, &handle->tid);
	/* SQL may have deleted the identity; an error here would stop all cleanup */
	if (find_identity(handle, &scan))
		delete_row(scan.table, &scan.slot->tts_tid);
	index_scan_close(&scan);
}

bool
era_forget_identity(EraHandle *handle)
{
	IndexScan scan;
	bool gone;

	era_identity_scan_open(&scan, handle, false);
	gone = find_identity(handle, &scan) && delete_row_unless_locked(scan.table, &scan.slot->tts_tid, scan.snapshot);
	index_scan_close(&scan);
	CommandCounterIncrement();
	return gone;
}

void
era_insert_state(EraHandle *handle)
{
	const EraTable *def = handle->def;

	Assert(handle->identity_writer_open); /* only the creator of the identity inserts the first state */
	for (int i = 0; i < def->nkeys; i++)
	{
		handle->values[i] = Int64GetDatum(handle->keys[i]);
		handle->nulls[i] = false;
	}
	handle->values[era_column(def)] = Int64GetDatum(0);
	handle->values[changes_column(def)] = Int64GetDatum(0);
	handle->nulls[era_column(def)] = handle->nulls[changes_column(def)] = false;
	table_writer_insert(state_writer(handle), handle->values, handle->nulls);
	CommandCounterIncrement();
}

} // namespace queen
