/*
 * recent_pushes.cpp: a shortcut to the first messages after a restart. See ring_walk.h.
 *
 * Raises. Locks: those of the tables, and the pool's in the core. Runs in backends.
 */
#include "log/pop/ring_walk.h"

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
	bool marked = false;
	int seen = 0;
	const auto mark = [&](TupleTableSlot *slot) {
		PartitionRow row;

		if (partition_find_by_id(partitions, slot_int8(slot, segment_col_partition_id), &row) && row.log_id == log_id)
			marked |=
				core::hotlist::mark_ring(hotlist(), served->key, row.partition_id, monotonic_now(), hotlist_listener());
		return ++seen < max_segments;
	};

	blocks_each(segments, snapshot, pages - Min(pages, max_pages), pages, mark, BackwardScanDirection);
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
