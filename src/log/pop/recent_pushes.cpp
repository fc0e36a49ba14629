/*
 * recent_pushes.cpp: a shortcut to the first messages after a restart. See recent_pushes.h.
 *
 * Raises. Locks: those of the tables, and the pool's in the core. Runs in backends.
 */
#include "log/pop/recent_pushes.h"

#include "log/catalog/partitions.h"
#include "log/segments/segment_rows.h"
#include "server/clock.h"

namespace queen
{

namespace
{

constexpr int64 wide = 20000; /* partitions: a walk of about a tenth of a second */
constexpr BlockNumber max_pages = 1000;
constexpr int max_segments = 500;

bool
mark_last_segments(PartitionTable *partitions, int64 log_id, const ServedRing *served, Snapshot snapshot)
{
	Relation segments = open_table(Table::log_segments, AccessShareLock);
	const BlockNumber pages = RelationGetNumberOfBlocks(segments);
	TupleTableSlot *slot = table_slot_create(segments, nullptr);
	ItemPointerData first;
	ItemPointerData last;
	TableScanDesc scan;
	bool marked = false;

	ItemPointerSet(&first, pages - Min(pages, max_pages), FirstOffsetNumber);
	ItemPointerSet(&last, pages, MaxOffsetNumber);
	scan = table_beginscan_tidrange(segments, snapshot, &first, &last, SO_NONE);
	for (int i = 0; i < max_segments && table_scan_getnextslot_tidrange(scan, BackwardScanDirection, slot); i++)
	{
		PartitionRow row;

		if (partition_find_by_id(partitions, slot_int8(slot, segment_col_partition_id), &row) && row.log_id == log_id)
			marked |=
				core::hotlist::mark_ring(hotlist(), served->key, row.partition_id, monotonic_now(), hotlist_listener());
	}
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	table_close(segments, NoLock);
	return marked;
}

} // namespace

bool
mark_recent_pushes(const QueueRow *queue, const ServedRing *served)
{
	static constinit uint64 last_ring = 0;
	PartitionTable partitions;
	Snapshot snapshot;
	int64 least;
	int64 greatest;
	bool marked;

	if (last_ring == served->ring.id || core::hotlist::owes(hotlist(), served->ring, 0, 0) != core::hotlist::Owes::walk)
		return false;
	last_ring = served->ring.id;
	partition_table_open(&partitions, AccessShareLock);
	snapshot = register_latest_snapshot();
	marked = partition_id_range(&partitions, queue->log_id, snapshot, &least, &greatest) && greatest - least >= wide &&
			 mark_last_segments(&partitions, queue->log_id, served, snapshot);
	UnregisterSnapshot(snapshot);
	partition_table_close(&partitions);
	return marked;
}

} // namespace queen
