/*
 * era_batch.h: writing many objects of an era table.
 *
 * All functions raise. Locks: as in era_table.h.
 */
#ifndef QUEEN_SERVER_TABLES_ERA_BATCH_H
#define QUEEN_SERVER_TABLES_ERA_BATCH_H

#include "server/tables/era_table.h"

namespace queen
{

/* Creates objects whose keys no other transaction can know yet. A key that exists raises 23505. */
struct EraBatch
{
	EraHandle *handle;
	TimestampTz now;
	TableWriter identities;
	TableWriter states;
	RowBatch identity_rows;
	RowBatch state_rows;
};

void era_batch_open(EraBatch *batch, EraHandle *handle);

/* Add an object, with the handle's values and nulls as its first state. */
void era_batch_add(EraBatch *batch, std::initializer_list<int64> keys);

/* Write the rest, and make all visible to this transaction. */
void era_batch_close(EraBatch *batch);

/*
 * Lock a state that a scan with this snapshot has found, and load it into the handle for era_update. By-reference values
 * point into the slot. Returns false at once if the row is locked or has changed.
 */
bool era_lock_found(EraHandle *handle, ItemPointerData tid, Snapshot snapshot, TupleTableSlot *slot);

/* era_create for an object that a scan has not found. */
bool era_create_missing(EraHandle *handle, std::initializer_list<int64> keys);

} // namespace queen

#endif
