/*
 * era_batch.cpp: writing many objects of an era table. See era_batch.h and era_table.README.md.
 *
 * Raises. Locks: new identities' keys and state rows, without waiting. Runs in backends.
 */
#include "server/tables/era_batch.h"

namespace queen
{

void
era_batch_open(EraBatch *batch, EraHandle *handle)
{
	const EraTable *def = handle->def;

	*batch = {handle, GetCurrentTimestamp()};
	table_writer_open(&batch->identities, open_table(def->identity, RowExclusiveLock), def->nkeys + 1, false);
	table_writer_open(&batch->states, handle->state, def->columns, false);
}

void
era_batch_add(EraBatch *batch, std::initializer_list<int64> keys)
{
	EraHandle *handle = batch->handle;
	const int nkeys = handle->def->nkeys;
	Datum identity[era_max_keys + 1];
	constexpr bool no_nulls[era_max_keys + 1] = {};

	Assert((int) keys.size() == nkeys);
	for (int i = 0; i < nkeys; i++)
		handle->values[i] = identity[i] = Int64GetDatum(keys.begin()[i]);
	identity[nkeys] = TimestampTzGetDatum(batch->now);
	/* era and changes follow the keys */
	handle->values[nkeys] = handle->values[nkeys + 1] = Int64GetDatum(0);
	memset(handle->nulls, false, sizeof(bool) * (Size) (nkeys + 2));
	table_writer_add(&batch->identities, &batch->identity_rows, identity, no_nulls);
	table_writer_add(&batch->states, &batch->state_rows, handle->values, handle->nulls);
}

void
era_batch_close(EraBatch *batch)
{
	table_writer_flush(&batch->identities, &batch->identity_rows);
	table_writer_flush(&batch->states, &batch->state_rows);
	row_batch_close(&batch->identity_rows);
	row_batch_close(&batch->state_rows);
	table_writer_close(&batch->states);
	table_writer_close(&batch->identities);
	table_close(batch->identities.table, NoLock);
	CommandCounterIncrement();
}

bool
era_lock_found(EraHandle *handle, ItemPointerData tid, Snapshot snapshot, TupleTableSlot *slot)
{
	const EraTable *def = handle->def;
	TM_FailureData failure;

	/* the snapshot keeps the version from being pruned */
	Assert(IsMVCCSnapshot(snapshot));
	if (table_tuple_lock(handle->state, &tid, snapshot, slot, GetCurrentCommandId(false), LockTupleExclusive,
						 LockWaitSkip, 0, &failure) != TM_Ok)
		return false;
	slot_getallattrs(slot);
	read_columns(slot, def->columns, handle->values, handle->nulls);
	for (int i = 0; i < def->nkeys; i++)
		handle->keys[i] = DatumGetInt64(handle->values[i]);
	handle->tid = tid;
	return true;
}

bool
era_create_missing(EraHandle *handle, std::initializer_list<int64> keys)
{
	Assert((int) keys.size() == handle->def->nkeys);
	memcpy(handle->keys, keys.begin(), sizeof(int64) * keys.size());
	return era_create(handle);
}

} // namespace queen
