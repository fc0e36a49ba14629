/*
 * browse.cpp: what list_messages and follow share. See browse.h.
 *
 * Raises. Locks only tables. Runs in backends and on a standby.
 */
#include "log/browse/browse.h"

#include "server/memory/row_context.h"
#include "server/settings.h"
#include "server/tables/rewrites.h"

namespace queen
{

namespace
{

constexpr int max_warnings = 10;

void
put(Browse *browse, const SelectedMessage *message)
{
	with_row_context(browse->per_message, [&] {
		browse->put(browse, message);
		browse->page.rows++;
	});
}

void
warn_corrupt(Browse *browse, const SegmentFrames *frames, int64 last)
{
	if (browse->corrupt++ < max_warnings)
		ereport(WARNING, (errcode(ERRCODE_DATA_CORRUPTED),
						  errmsg("segment of queue \"%s\" partition \"%s\" at offset %lld is corrupt", frames->queue,
								 frames->partition, (long long) frames->base),
						  errdetail("Skipped the offsets %lld to %lld: %s.", (long long) frames->next_offset,
									(long long) last, frames->trouble)));
}

} // namespace

void
browse_lock()
{
	lock_tables({Table::queues, Table::log_partitions, Table::log_starts, Table::log_segments});
}

void
browse_open(Browse *browse, Name queue, Snapshot snapshot)
{
	int64 least;
	int64 greatest;

	queue_get_log(setting_tenant(), queue, "Look at the jobs of a work queue with queen.list_jobs().", &browse->queue);
	browse->snapshot = snapshot;
	segment_table_open(&browse->segments);
	partition_table_open(&browse->partitions, AccessShareLock);
	log_positions_open(&browse->positions, &browse->segments, nullptr);
	index_scan_open(&browse->segment_scan, browse->segments.table, browse->segments.index, snapshot);
	index_scan_open(&browse->start_scan, browse->positions.starts, browse->positions.starts_index, snapshot);
	browse->width = 1;
	if (browse->filter.partition == nullptr &&
		partition_id_range(&browse->partitions, browse->queue.log_id, snapshot, &least, &greatest))
		browse->width = greatest - least + 1;
	browse->per_message = AllocSetContextCreate(CurrentMemoryContext, "queen message", ALLOCSET_DEFAULT_SIZES);
}

void
browse_close(Browse *browse)
{
	index_scan_close(&browse->start_scan);
	index_scan_close(&browse->segment_scan);
	log_positions_close(&browse->positions);
	partition_table_close(&browse->partitions);
	segment_table_close(&browse->segments);
	UnregisterSnapshot(browse->snapshot);
}

bool
browse_find_partition(Browse *browse, int64 partition_id, PartitionRow *row)
{
	return partition_find_by_id(&browse->partitions, partition_id, row) && row->log_id == browse->queue.log_id;
}

int64
browse_segment(Browse *browse, const LogReader *segment, const PartitionRow *partition, int64 first, int64 last,
			   bool backward)
{
	ListPage *page = &browse->page;
	const int64 room = page->max_rows - page->rows;
	int64 most = page->max_examined - page->examined;
	LocalArray<SelectedMessage> selected = {};
	SegmentFrames frames;
	MemoryContext caller;
	core::Frame frame;
	int64 offset;

	Assert(room > 0 && most > 0);
	Assert(segment->base <= first && first <= last && last <= segment->end);
	CHECK_FOR_INTERRUPTS();
	/* frames can only be read forwards, so begin no earlier than necessary */
	if (!browse->filter.is_given)
		most = Min(most, room);
	if (backward)
		first = Max(first, last - most + 1);
	else
		last = Min(last, first + most - 1);

	segment_frames_open(&frames, segment, first, browse->queue.name, partition->name);
	caller = MemoryContextSwitchTo(frames.context);
	while (frames.next_offset <= last && segment_frames_next_any(&frames, &frame, &offset))
		if (!frame.erased && filter_match_frame(&browse->filter, partition->name, &frame))
		{
			frame_datums(&frame,
						 &selected.append({partition, offset, segment->created_at, segment->pushed_at, {}})->parts,
						 browse->keeps_text);
			if (!backward && selected.count == room)
				last = offset;
		}
	MemoryContextSwitchTo(caller);
	if (frames.trouble != nullptr)
		warn_corrupt(browse, &frames, last);
	page->examined += last - first + 1;

	for (int i = 0; i < Min(selected.count, room); i++)
		put(browse, &selected.items[backward ? selected.count - 1 - i : i]);
	if (backward && selected.count > room)
		first =
			selected.items[selected.count - room].offset; /* NOLINT(clang-analyzer-core.NullDereference): room > 0 */
	segment_frames_close(&frames);
	return backward ? first : last;
}

} // namespace queen
