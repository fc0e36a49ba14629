/*
 * space_moves.cpp: moving rows to the front of their table. See space_moves.h.
 *
 * A row is deleted and inserted again, since an update would stay in its page and keep its TOAST data. The exclusive lock
 * hides this from dirty scans and from those that skip locked rows: to them it looks like pg_repack. Older snapshots go on
 * seeing the old row.
 *
 * Raises. Locks: the table. Runs in the compactor.
 */
#include "upkeep/space_moves.h"

#include "server/clock.h"
#include "server/tables/row_mover.h"

namespace queen
{

namespace
{

constexpr int max_stragglers = 250000;

/* These two bound how long callers wait. */
constexpr int64 step_time = 10000;
constexpr int64 max_row_size = 8 * megabyte;

struct ToastValue
{
	Oid id;
};

/* With a margin for the sample's error, and for pages that cannot be filled. */
BlockNumber
blocks_needed(const FileUsage &file)
{
	return file.is_sparse ? (BlockNumber) ((file.used * 5 / 4 + file.size / 64) / BLCKSZ) : MaxBlockNumber;
}

template <typename Visit>
void
each_row_from(Relation heap, BlockNumber block, Snapshot snapshot, Visit visit)
{
	if (block >= RelationGetNumberOfBlocks(heap))
		return;

	TupleTableSlot *slot = table_slot_create(heap, nullptr);
	ItemPointerData first;
	ItemPointerData last;

	ItemPointerSet(&first, block, FirstOffsetNumber);
	ItemPointerSet(&last, MaxBlockNumber, MaxOffsetNumber);

	TableScanDesc scan = table_beginscan_tidrange(heap, snapshot, &first, &last, SO_NONE);

	while (table_scan_getnextslot_tidrange(scan, ForwardScanDirection, slot))
	{
		slot_getallattrs(slot);
		visit(slot);
	}
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
}

/* Call visit(pointer) for each value of the row that is in the TOAST table. */
template <typename Visit>
void
each_toasted(TupleTableSlot *slot, Visit visit)
{
	for (int i = 0; i < slot->tts_nvalid; i++)
		if (!slot->tts_isnull[i] && TupleDescAttr(slot->tts_tupleDescriptor, i)->attlen == -1 &&
			VARATT_IS_EXTERNAL_ONDISK(DatumGetPointer(slot->tts_values[i])))
		{
			varatt_external pointer;

			VARATT_EXTERNAL_GET_POINTER(pointer, DatumGetPointer(slot->tts_values[i]));
			visit(pointer);
		}
}

bool
is_too_large(TupleTableSlot *slot)
{
	int64 size = 0;

	each_toasted(slot, [&](const varatt_external &pointer) { size += VARATT_EXTERNAL_GET_EXTSIZE(pointer); });
	return size > max_row_size;
}

} // namespace

Stragglers
stragglers_find(Table which, const TableUsage &usage)
{
	Relation table = open_table(which, AccessShareLock);
	Snapshot snapshot = register_latest_snapshot();
	const BlockNumber needed = blocks_needed(usage.heap);
	const bool allows_moves = table_allows_moves(table);
	LocalHash<ToastValue, Oid> values = {};
	Stragglers found = {};

	values.create("queen toast values");
	if (usage.toast.is_sparse)
	{
		Relation toast = table_open(table->rd_rel->reltoastrelid, AccessShareLock);

		each_row_from(toast, blocks_needed(usage.toast), snapshot, [&](TupleTableSlot *chunk) {
			if (hash_get_num_entries(values.table) <= max_stragglers)
				(void) values.enter(DatumGetObjectId(chunk->tts_values[0]));
		});
		table_close(toast, NoLock);
	}
	each_row_from(table, hash_get_num_entries(values.table) > 0 ? 0 : needed, snapshot, [&](TupleTableSlot *slot) {
		bool for_toast = false;

		each_toasted(slot,
					 [&](const varatt_external &pointer) { for_toast |= values.find(pointer.va_valueid) != nullptr; });
		if (!for_toast && ItemPointerGetBlockNumber(&slot->tts_tid) < needed)
			return;
		if (!allows_moves || found.rows.count == max_stragglers || is_too_large(slot))
			found.has_fixed = true;
		else
			found.rows.append({slot->tts_tid, for_toast});
	});
	/* the last ones would stay */
	if (found.rows.count == max_stragglers)
		found.rows.count = 0;
	values.destroy();
	UnregisterSnapshot(snapshot);
	table_close(table, NoLock);
	return found;
}

void
stragglers_move(Table which, Stragglers *stragglers)
{
	Relation table = open_table(which, RowExclusiveLock);
	Snapshot snapshot = register_latest_snapshot();
	TupleTableSlot *slot = table_slot_create(table, nullptr);
	const BlockNumber blocks = RelationGetNumberOfBlocks(table);
	LocalArray<Straggler> &rows = stragglers->rows;
	TableWriter writer;

	if (!table_allows_moves(table))
		*stragglers = {{}, true};
	table_writer_open(&writer, table, RelationGetDescr(table)->natts, false);
	for (const int64 end = monotonic_now() + step_time; rows.count > 0 && monotonic_now() < end;)
	{
		Straggler row = rows.items[--rows.count];
		const BlockNumber block = ItemPointerGetBlockNumber(&row.tid);

		/* another row may have its place by now, which is as much in the way */
		if (block >= blocks || !table_tuple_fetch_row_version(table, &row.tid, snapshot, slot))
			continue;
		slot_getallattrs(slot);
		if (is_too_large(slot))
			continue;
		delete_row_seen(table, &row.tid, snapshot);
		table_writer_insert(&writer, slot->tts_values, slot->tts_isnull);
		/* the front is full */
		if (ItemPointerGetBlockNumber(&writer.slot->tts_tid) >= block)
			while (!row.for_toast && rows.count > 0 && !rows.items[rows.count - 1].for_toast)
				rows.count--;
	}
	table_writer_close(&writer);
	ExecDropSingleTupleTableSlot(slot);
	UnregisterSnapshot(snapshot);
	table_close(table, NoLock);
}

} // namespace queen
