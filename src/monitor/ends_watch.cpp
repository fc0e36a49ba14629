/*
 * ends_watch.cpp: where each partition begins and ends. See ends_watch.h.
 *
 * Raises. Locks: those of upkeep/partition_watch.h. Runs in the keeper, and in a backend during queen.collect().
 */
#include "monitor/ends_watch.h"

#include "log/segments/log_reader.h"
#include "log/segments/segment_rows.h"
#include "log/segments/starts.h"
#include "upkeep/partition_watch.h"

namespace queen
{

namespace
{

constexpr int64 walk_share = 20;

constinit PartitionWatch<WatchedEnds> watch = {};
constinit LocalArray<int64> stale_ids = {};
constinit uint64 changes = 0;

struct Scans
{
	SegmentTable table;
	IndexScan segments;
	IndexScan starts;
};

void
scans_open(Scans *scans, Snapshot snapshot)
{
	segment_table_open(&scans->table);
	index_scan_open(&scans->segments, scans->table.table, scans->table.index, snapshot);
	index_scan_open(&scans->starts, Table::log_starts, {start_col_partition_id + 1}, AccessShareLock, snapshot);
}

void
scans_close(Scans *scans)
{
	index_scan_close(&scans->starts);
	index_scan_close(&scans->segments);
	segment_table_close(&scans->table);
}

void
read_ends(Scans *scans, WatchedEnds *entry)
{
	IndexScan *segments = &scans->segments;
	const int64 old_last = entry->last;
	LogStart start;

	log_start_find(&scans->starts, entry->partition_id, &start);
	entry->stale = false;
	entry->last = start.offset - 1;
	if (index_scan_first(segments, {entry->partition_id}, BackwardScanDirection))
	{
		const Size size = toast_datum_size(slot_datum(segments->slot, segment_col_blob));

		entry->last_base = slot_int8(segments->slot, segment_col_base_offset);
		entry->last = slot_int8(segments->slot, segment_col_end_offset);
		entry->last_at = slot_int8(segments->slot, segment_col_created_at);
		entry->bytes_per_message = (double) size / (double) (entry->last - entry->last_base + 1);
	}
	changes += start.offset != entry->first || entry->last != old_last;
	if (start.offset == entry->first && entry->first_at != 0)
		return;
	entry->first = start.offset;
	entry->first_at = 0;
	/* a push that rolled back may have left a gap there */
	if (entry->last >= entry->first && index_scan_first(segments, {entry->partition_id, {key_from, entry->first}}))
		entry->first_at = slot_int8(segments->slot, segment_col_created_at);
}

void
walk_page(Scans *scans, Snapshot snapshot)
{
	const auto visit = [&](WatchedEnds *entry, int64, const PartitionRow *partition) {
		entry->log_id = partition->log_id;
		read_ends(scans, entry);
	};

	if (watch.walk_page(snapshot, visit))
		return;
	watch.end_walk(walk_share, [](const WatchedEnds *entry) {
		if (entry->stale)
			return;
		watch.partitions.remove(entry->partition_id);
		changes++;
	});
	watch.rewind();
}

} // namespace

int64
ends_watch_read()
{
	watch.ensure_started([] {
		stale_ids = {};
		stale_ids.reserve(1024, watch.context);
		changes++;
	});
	return watch.read_feed([](WatchedEnds *entry, int64) {
		if (!entry->stale)
			stale_ids.append(entry->partition_id);
		entry->stale = true;
	});
}

bool
ends_watch_walk()
{
	Snapshot snapshot;
	Scans scans;

	if (!watch.walk_if_needed())
		return false;
	snapshot = register_latest_snapshot();
	scans_open(&scans, snapshot);
	walk_page(&scans, snapshot);
	scans_close(&scans);
	UnregisterSnapshot(snapshot);
	return watch.walking;
}

const LocalHash<WatchedEnds> *
ends_watch_refresh(Snapshot snapshot, uint64 *version)
{
	PartitionTable partitions;
	Scans scans;

	partition_table_open(&partitions, AccessShareLock);
	scans_open(&scans, snapshot);
	for (; stale_ids.count > 0; stale_ids.count--)
	{
		WatchedEnds *entry = watch.partitions.find(stale_ids.items[stale_ids.count - 1]);
		PartitionRow row;

		CHECK_FOR_INTERRUPTS();
		if (entry == nullptr)
			continue;
		/* the feed does not say which log a new partition belongs to */
		if (entry->log_id == 0 && partition_find_by_id(&partitions, entry->partition_id, &row))
			entry->log_id = row.log_id;
		if (entry->log_id != 0)
			read_ends(&scans, entry);
		else
			watch.partitions.remove(entry->partition_id);
	}
	if (!watch.walking)
		walk_page(&scans, snapshot);
	scans_close(&scans);
	partition_table_close(&partitions);
	*version = changes;
	return &watch.partitions;
}

void
ends_watch_forget()
{
	watch.forget();
}

} // namespace queen
