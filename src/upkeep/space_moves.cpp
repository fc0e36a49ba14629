/*
 * space_moves.cpp: moving rows to the front of their table. See space_moves.h.
 *
 * Most rows are deleted and inserted again, since an update would stay in its page and keep its TOAST data. The exclusive
 * lock hides this from dirty scans and from those that skip locked rows. Older snapshots go on seeing the old row.
 *
 * Raises. Locks: the table. Runs in the compactor.
 */
#include "upkeep/space_moves.h"

#include <algorithm>

#include "log/segments/segment_rows.h"
#include "server/clock_steps.h"
#include "server/tables/row_mover.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

namespace
{

constexpr int max_stragglers = 250000;

/* These two bound how long callers wait. */
constexpr int64 move_step_time = 10000;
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

bool
is_toasted(TupleTableSlot *slot, int column)
{
	return !slot->tts_isnull[column] && TupleDescAttr(slot->tts_tupleDescriptor, column)->attlen == -1 &&
		   VARATT_IS_EXTERNAL_ONDISK(DatumGetPointer(slot->tts_values[column]));
}

/* Call visit(pointer) for each value of the row that is in the TOAST table. */
template <typename Visit>
void
each_toasted(TupleTableSlot *slot, Visit visit)
{
	for (int i = 0; i < slot->tts_nvalid; i++)
		if (is_toasted(slot, i))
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

/* After the clock was set back, only its xmin tells when such a row was written. */
bool
is_dated_ahead(Table which, TupleTableSlot *slot)
{
	const auto is_ahead = [&](int column) {
		return !slot->tts_isnull[column] && is_from_future(DatumGetTimestampTz(slot->tts_values[column]));
	};

	if (which == Table::log_segments)
		return is_ahead(segment_col_created_at);
	return which == Table::messages && !slot->tts_isnull[message_col_visible_at] &&
		   (is_ahead(message_col_enqueued_at) || is_ahead(message_col_delivered_at));
}

/* queen.follow would take an inserted segment for a new push. So update it, until its versions have filled the page. */
void
move_by_updates(TableWriter *writer, const Straggler &row, TupleTableSlot *slot)
{
	ItemPointerData tid = row.tid;

	for (int i = 0; row.for_toast && i < slot->tts_nvalid; i++)
		if (is_toasted(slot, i))
			slot->tts_values[i] =
				PointerGetDatum(detoast_external_attr((varlena *) DatumGetPointer(slot->tts_values[i])));
	do
	{
		slot_getallattrs(slot);
		table_writer_update(writer, &tid, slot->tts_values, slot->tts_isnull);
		tid = writer->slot->tts_tid;
	} while (row.for_heap && ItemPointerGetBlockNumber(&tid) == ItemPointerGetBlockNumber(&row.tid) &&
			 table_tuple_fetch_row_version(writer->table, &tid, SnapshotAny, slot));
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
		const bool for_heap = ItemPointerGetBlockNumber(&slot->tts_tid) >= needed;
		bool for_toast = false;

		each_toasted(slot,
					 [&](const varatt_external &pointer) { for_toast |= values.find(pointer.va_valueid) != nullptr; });
		if (!for_toast && !for_heap)
			return;
		if (!allows_moves || found.rows.count == max_stragglers || is_too_large(slot) || is_dated_ahead(which, slot))
		{
			found.has_fixed = true;
			return;
		}
		found.rows.append({slot->tts_tid, row_inserter(slot), for_heap, for_toast});
		if (which == Table::log_segments)
			found.last_push = Max(found.last_push, slot_int8(slot, segment_col_created_at));
	});
	/* the last ones would stay */
	if (found.rows.count == max_stragglers)
		found.rows.count = 0;
	/* jobs that are due at the same time are delivered in the order of the file */
	std::reverse(found.rows.begin(), found.rows.end());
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
	for (const int64 end = monotonic_now() + move_step_time; rows.count > 0 && monotonic_now() < end;)
	{
		Straggler row = rows.items[--rows.count];
		const BlockNumber block = ItemPointerGetBlockNumber(&row.tid);

		if (block >= blocks || !table_tuple_fetch_row_version(table, &row.tid, snapshot, slot))
			continue;
		/* another row may have its place by now */
		if (row_inserter(slot) != row.inserter && row_inserter(slot) != FrozenTransactionId)
			continue;
		slot_getallattrs(slot);
		if (which == Table::log_segments)
			move_by_updates(&writer, row, slot);
		else
		{
			delete_row_seen(table, &row.tid, snapshot);
			table_writer_insert(&writer, slot->tts_values, slot->tts_isnull);
		}
		/* the table is full */
		if (ItemPointerGetBlockNumber(&writer.slot->tts_tid) >= blocks)
			while (rows.count > 0 && !rows.items[rows.count - 1].for_toast)
				rows.count--;
	}
	table_writer_close(&writer);
	ExecDropSingleTupleTableSlot(slot);
	UnregisterSnapshot(snapshot);
	table_close(table, NoLock);
}

} // namespace queen
