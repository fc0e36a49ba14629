/*
 * dedup_expiry.cpp: deleting dedup_keys that are older than their window, and unpacking runs for which there
 * is no memory. See dedup.h.
 *
 * Raises. Locks: the rows that it changes, and briefly their partition's keys; it waits for none. Runs in backends and
 * workers.
 */
#include "log/catalog/partitions.h"
#include "log/push/dedup_runs.h"
#include "queue/queues.h"
#include "server/memory/containers.h"
#include "server/processes/clock_history.h"
#include "server/tables/expired_rows.h"

namespace queen
{

namespace
{

struct WindowEntry
{
	int64 id; /* of a log, or of a partition */
	int64 log_id;
	int64 window;
};

/* The dedup_window of each log, and of the partitions seen so far. Keys of dropped logs are left to dropped.cpp. */
struct Windows
{
	LocalHash<WindowEntry> of_log;
	LocalHash<WindowEntry> of_partition;
	PartitionTable partitions;
};

constexpr int64 no_window = -1;

/* Runs for each step; each becomes up to a hundred rows. */
constexpr int max_unpacked = 50;

void
windows_open(Windows *windows)
{
	IndexScan scan;
	QueueRow row;

	windows->of_log.create("queen windows of logs");
	windows->of_partition.create("queen windows of partitions");
	/* a scan of the heap would take a predicate lock on all queues */
	index_scan_open(&scan, Table::queues, {queue_col_id + 1}, AccessShareLock);
	for (index_scan_start(&scan); index_scan_next(&scan);)
	{
		queue_row_from_slot(scan.slot, &row);
		*windows->of_log.enter(row.log_id) = {row.log_id, row.log_id, row.options.dedup_window};
	}
	index_scan_close(&scan);
	partition_table_open(&windows->partitions, AccessShareLock);
}

WindowEntry
window_of(Windows *windows, int64 partition_id)
{
	const WindowEntry *known = windows->of_partition.find(partition_id);
	const WindowEntry *log = nullptr;
	PartitionRow row;

	if (known != nullptr)
		return *known;
	if (partition_find_by_id(&windows->partitions, partition_id, &row))
		log = windows->of_log.find(row.log_id);
	if (log == nullptr)
		return *windows->of_partition.enter(partition_id) = {partition_id, 0, no_window};
	key_memory_note_window(partition_id, log->window);
	return *windows->of_partition.enter(partition_id) = {partition_id, log->log_id, log->window};
}

/* A window of the key's own counts as the longest one, so that a clock that was ahead does not keep it for good. */
bool
has_ended(TimestampTz pushed_at, int64 window, TimestampTz now)
{
	if (has_own_window(pushed_at))
		return has_outlived(key_end(pushed_at, 0) - max_dedup_window, max_dedup_window + 1, now);
	return has_outlived(pushed_at, window + 1, now);
}

} // namespace

bool
dedup_expire_step(BlockNumber *next)
{
	const TimestampTz now = GetCurrentTimestamp();
	const BlockNumber first = *next;
	Windows windows = {};
	DedupTable dedup;
	int unpacked = 0;
	BlockNumber postponed = InvalidBlockNumber;
	const bool more = sweep_step(Table::log_txns, next, [&](TupleTableSlot *slot) {
		if (windows.of_log.table == nullptr)
			windows_open(&windows);

		const WindowEntry known = window_of(&windows, slot_int8(slot, txn_col_partition_id));
		KeyPartition partition = {known.id, known.log_id, known.window, {}, {}, NoLock};

		if (partition.window == no_window)
			return false;
		/* the step's snapshot still sees an old row that unpacking has replaced */
		if (has_ended(slot_int8(slot, txn_col_pushed_at), partition.window, now))
			return unpacked == 0 || !row_is_replaced(slot);
		if (postponed != InvalidBlockNumber || !run_lacks_memory(&partition, slot))
			return false;
		/* only in a later block, so that runs which cannot be unpacked do not stop the pass */
		if (unpacked >= max_unpacked && ItemPointerGetBlockNumber(&slot->tts_tid) > first)
		{
			postponed = ItemPointerGetBlockNumber(&slot->tts_tid);
			return false;
		}
		if (unpacked++ == 0)
			dedup_open(&dedup, DedupUse::write);
		return run_unpack(&dedup, &partition, slot);
	});

	if (unpacked > 0)
		dedup_close(&dedup);
	if (windows.of_log.table != nullptr)
		partition_table_close(&windows.partitions);
	*next = Min(*next, postponed);
	if (!more)
		key_memory_sweep();
	return more;
}

} // namespace queen
