/*
 * ends_walk.h: where many partitions begin and end, read a page of them at a time. That costs a fraction of log_ends
 * for each.
 *
 * Raises. Takes no lock but the tables' AccessShareLock, and keeps no page pinned between calls. Works on a standby.
 */
#ifndef QUEEN_LOG_SEGMENTS_ENDS_WALK_H
#define QUEEN_LOG_SEGMENTS_ENDS_WALK_H

#include "log/catalog/partitions.h"
#include "log/segments/positions.h"
#include "server/tables/key_merge.h"

namespace queen
{

/* What is read besides PartitionEnds. */
enum class EndsDetail
{
	none,
	settled,
	statistics,
};

struct PageEnds : PartitionEnds
{
	int64 partition_id;
	TimestampTz deleted_until; /* the time of the newest deleted segment */
	int64 last_base;		   /* where the last segment begins */

	/* log_settled would accept every offset up to `last`. False proves nothing. */
	bool settled;

	/* statistics */
	Size last_size;		  /* of the last segment, as stored */
	TimestampTz first_at; /* of the first segment, or 0. It is not read again if `first` has not changed */
};

/* Fill in entries that have their partition ids, in ascending order. */
void page_ends_read(const LogPositions *positions, std::span<PageEnds> page, Snapshot snapshot, EndsDetail detail);

/* Call visit(i, slot), last partition first, for each cursor of the group that the snapshot sees. It must not wait. */
template <typename Partition, typename Visit>
void
page_cursors_read(const EraHandle *cursors, std::span<Partition> page, int64 group_id, Snapshot snapshot, Visit visit)
{
	KeyMerge merge;

	if (page.empty())
		return;
	/* backwards, so that the newest era comes first */
	key_merge_open(&merge, cursors->state, cursors->state_index, snapshot, BackwardScanDirection, page[0].partition_id);
	for (Size i = page.size(); i-- > 0;)
		if (key_merge_seek(&merge, page[i].partition_id, group_id, group_id))
			visit(i, merge.scan.slot);
	key_merge_close(&merge);
}

inline constexpr int ends_walk_page_size = 512;

/* A log's partitions in id order, with their ends. */
struct EndsWalk
{
	PartitionTable partitions;
	const LogPositions *positions;
	Snapshot snapshot;
	EndsDetail detail;
	int64 log_id;
	int64 next; /* the least id that is left */
	bool ended;
	MemoryContext names;

	/* the current page */
	PartitionRow *rows;
	std::span<PageEnds> page;
};

/* The snapshot must stay registered. */
void ends_walk_open(EndsWalk *walk, const LogPositions *positions, int64 log_id, Snapshot snapshot, EndsDetail detail);

/* Continue elsewhere. */
void ends_walk_move(EndsWalk *walk, int64 log_id, int64 first);

/* Read up to `most` partitions. Returns false if none is left. */
bool ends_walk_next(EndsWalk *walk, int most = ends_walk_page_size);

void ends_walk_close(EndsWalk *walk);

} // namespace queen

#endif
