/*
 * row_mover.cpp: replacing rows by deletion and insertion. See row_mover.h.
 *
 * Raises. Locks: the rows, without waiting. Runs in backends.
 */
#include "server/tables/row_mover.h"

#include "server/tables/disk_reserve.h"
#include "server/tables/index_writer.h"

namespace queen
{

/* Other plugins than pgoutput send all tables, whatever is published. */
static bool
all_tables_are_decoded()
{
	bool found = false;

	LWLockAcquire(ReplicationSlotControlLock, LW_SHARED);
	for (int i = 0; i < max_replication_slots; i++)
	{
		const ReplicationSlot *slot = &ReplicationSlotCtl->replication_slots[i];

		found |= slot->in_use && slot->data.database == MyDatabaseId &&
				 strncmp(NameStr(slot->data.plugin), "pgoutput", NAMEDATALEN) != 0;
	}
	LWLockRelease(ReplicationSlotControlLock);
	return found;
}

bool
table_allows_moves(Relation table)
{
	PublicationDesc published = {};

	if (XLogLogicalInfoActive() && all_tables_are_decoded())
		return false;
	if (XLogLogicalInfoActive())
		RelationBuildPublicationDesc(table, &published);
	return !table_is_altered(table) && !published.pubactions.pubinsert && !published.pubactions.pubupdate &&
		   !published.pubactions.pubdelete;
}

bool
row_allows_move(TupleTableSlot *slot)
{
	return (row_holder(slot).infomask & (HEAP_XMAX_INVALID | HEAP_HASEXTERNAL)) == HEAP_XMAX_INVALID;
}

bool
row_move_unless_locked(RowMover *mover, TableWriter *writer, ItemPointer tid, const Datum *values, const bool *nulls)
{
	RowBatch *batch = &mover->batch;

	Assert(writer->altered == nullptr);
	if (batch->count == RowBatch::size || batch->bytes >= RowBatch::max_bytes)
		row_mover_flush(mover, writer);
	if (!delete_row_unless_locked(writer->table, tid, InvalidSnapshot))
		return false;
	mover->from[batch->count] = *tid;
	table_writer_add(writer, batch, values, nulls);
	return true;
}

void
row_mover_flush(RowMover *mover, TableWriter *writer)
{
	RowBatch *batch = &mover->batch;

	if (batch->count == 0)
		return;
	Assert(HaveRegisteredOrActiveSnapshot());
	disk_before_growth(writer->table);
	table_multi_insert(writer->table, batch->slots, batch->count, GetCurrentCommandId(true), 0, nullptr);
	for (int i = 0; i < batch->count; i++)
	{
		index_writer_move(writer, batch->slots[i], &mover->from[i]);
		mover->placed(batch->slots[i]);
		if (writer->estate != nullptr)
			ResetPerTupleExprContext(writer->estate);
		ExecClearTuple(batch->slots[i]);
	}
	batch->count = 0;
	batch->bytes = 0;
}

void
row_mover_close(RowMover *mover, TableWriter *writer)
{
	row_mover_flush(mover, writer);
	row_batch_close(&mover->batch);
}

} // namespace queen
