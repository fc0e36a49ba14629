/*
 * ends_walk.cpp: where many partitions begin and end. See ends_walk.h.
 *
 * Raises. No locks but the tables'. Runs in backends and workers, also on a standby.
 */
#include "log/segments/ends_walk.h"

#include "log/segments/segment_rows.h"
#include "log/segments/segment_times.h"
#include "log/segments/starts.h"

namespace queen
{
namespace
{

/* For a longer partition log_settled is cheaper, since it stops at a cursor. */
constexpr int max_segments_to_settle = 16;

void
read_starts(const LogPositions *positions, std::span<PageEnds> page, Snapshot snapshot)
{
	KeyMerge starts;

	key_merge_open(&starts, positions->starts, positions->starts_index, snapshot, ForwardScanDirection,
				   page.back().partition_id);
	for (PageEnds &ends : page)
	{
		const bool stored = key_merge_seek(&starts, ends.partition_id);
		const int64 first = stored ? slot_int8(starts.scan.slot, start_col_log_start) : 0;

		if (first != ends.first)
			ends.first_at = 0;
		ends.first = first;
		ends.deleted_until = stored ? slot_int8(starts.scan.slot, start_col_last_created_at) : DT_NOBEGIN;
	}
	key_merge_close(&starts);
}

/* Do committed segments lead from the one in the slot back to the first offset, leaving no gap for a running push? */
bool
is_gapless(KeyMerge *segments, int64 first)
{
	TupleTableSlot *slot = segments->scan.slot;

	for (int i = 0; i < max_segments_to_settle && !row_is_own(slot); i++)
	{
		const int64 base = slot_int8(slot, segment_col_base_offset);

		if (base == first)
			return true;
		if (!key_merge_next(segments) || slot_int8(slot, segment_col_end_offset) != base - 1)
			break;
	}
	return false;
}

void
read_last_segments(const SegmentTable *table, std::span<PageEnds> page, Snapshot snapshot, EndsDetail detail)
{
	KeyMerge segments;

	key_merge_open(&segments, table->table, table->index, snapshot, BackwardScanDirection, page[0].partition_id);
	for (Size i = page.size(); i-- > 0;)
	{
		PageEnds *ends = &page[i];
		TupleTableSlot *slot = segments.scan.slot;

		/* not below the start, where an old snapshot may keep any number of deleted segments */
		ends->any = key_merge_seek(&segments, ends->partition_id, ends->first);
		ends->last = ends->first - 1;
		ends->settled = !ends->any;
		if (!ends->any)
			continue;
		ends->newest_at = segment_time(slot);
		ends->is_ahead = ends->newest_at != slot_int8(slot, segment_col_created_at);
		ends->last = slot_int8(slot, segment_col_end_offset);
		ends->last_base = slot_int8(slot, segment_col_base_offset);
		if (ends->last_base == ends->first)
			ends->first_at = ends->newest_at;
		if (detail == EndsDetail::statistics)
			ends->last_size = toast_datum_size(slot_datum(slot, segment_col_blob));
		else if (detail == EndsDetail::settled)
			ends->settled = is_gapless(&segments, ends->first);
	}
	key_merge_close(&segments);
}

void
read_first_segments(const SegmentTable *table, std::span<PageEnds> page, Snapshot snapshot)
{
	KeyMerge segments;

	key_merge_open(&segments, table->table, table->index, snapshot, ForwardScanDirection, page.back().partition_id);
	for (PageEnds &ends : page)
		if (ends.any && ends.first_at == 0 && key_merge_seek(&segments, ends.partition_id, ends.first))
			ends.first_at = segment_time(segments.scan.slot);
	key_merge_close(&segments);
}

} // namespace

void
page_ends_read(const LogPositions *positions, std::span<PageEnds> page, Snapshot snapshot, EndsDetail detail)
{
	Assert(IsMVCCSnapshot(snapshot));
	if (page.empty())
		return;
	read_starts(positions, page, snapshot);
	read_last_segments(positions->segments, page, snapshot, detail);
	if (detail == EndsDetail::statistics)
		read_first_segments(positions->segments, page, snapshot);
}

void
ends_walk_open(EndsWalk *walk, const LogPositions *positions, int64 log_id, Snapshot snapshot, EndsDetail detail)
{
	partition_table_open(&walk->partitions, AccessShareLock);
	walk->positions = positions;
	walk->snapshot = snapshot;
	walk->detail = detail;
	walk->names = AllocSetContextCreate(CurrentMemoryContext, "queen partitions", ALLOCSET_DEFAULT_SIZES);
	walk->rows = (PartitionRow *) palloc(sizeof(PartitionRow) * ends_walk_page_size);
	walk->page = {(PageEnds *) palloc(sizeof(PageEnds) * ends_walk_page_size), 0};
	ends_walk_move(walk, log_id, 0);
}

void
ends_walk_move(EndsWalk *walk, int64 log_id, int64 first)
{
	walk->log_id = log_id;
	walk->next = first;
	walk->ended = false;
}

bool
ends_walk_next(EndsWalk *walk, int most)
{
	MemoryContext caller;
	int count;

	Assert(most > 0);
	if (walk->ended)
		return false;
	most = Min(most, ends_walk_page_size);
	MemoryContextReset(walk->names);
	caller = MemoryContextSwitchTo(walk->names);
	count = partition_page(&walk->partitions, walk->log_id, walk->next, PG_INT64_MAX, walk->snapshot, walk->rows, most);
	walk->page = {walk->page.data(), (Size) count};
	for (int i = 0; i < count; i++)
	{
		walk->page[(Size) i] = {{}, walk->rows[i].partition_id};
		walk->next = walk->rows[i].partition_id + 1;
	}
	page_ends_read(walk->positions, walk->page, walk->snapshot, walk->detail);
	MemoryContextSwitchTo(caller);
	walk->ended = count < most;
	return count > 0;
}

void
ends_walk_close(EndsWalk *walk)
{
	pfree(walk->page.data());
	pfree(walk->rows);
	MemoryContextDelete(walk->names);
	partition_table_close(&walk->partitions);
}

} // namespace queen
