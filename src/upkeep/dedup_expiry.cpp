/*
 * dedup_expiry.cpp: deleting dedup_keys that are older than their queue's window. See dedup.h.
 *
 * Raises. Locks: the rows that are deleted, without waiting. Runs in backends and workers.
 */
#include "log/catalog/partitions.h"
#include "log/push/dedup.h"
#include "queue/queues.h"
#include "server/containers.h"
#include "server/expired_rows.h"

namespace queen
{

namespace
{

struct WindowEntry
{
	int64 id; /* of a log, or of a partition */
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

void
windows_open(Windows *windows)
{
	QueueTable queues;
	IndexScan scan;

	windows->of_log.create("queen windows of logs");
	windows->of_partition.create("queen windows of partitions");
	queue_table_open(&queues, AccessShareLock);
	queue_scan_open(&scan, &queues, QueueIndex::by_id);
	index_scan_start(&scan);
	while (index_scan_next(&scan))
	{
		QueueRow row;

		queue_row_from_slot(scan.slot, &row);
		windows->of_log.enter(row.log_id)->window = row.options.dedup_window;
	}
	index_scan_close(&scan);
	queue_table_close(&queues);
	partition_table_open(&windows->partitions, AccessShareLock);
}

int64
window_of(Windows *windows, int64 partition_id)
{
	const WindowEntry *known = windows->of_partition.find(partition_id);
	const WindowEntry *log = nullptr;
	PartitionRow row;

	if (known != nullptr)
		return known->window;
	if (partition_find_by_id(&windows->partitions, partition_id, &row))
		log = windows->of_log.find(row.log_id);
	return windows->of_partition.enter(partition_id)->window = log != nullptr ? log->window : no_window;
}

} // namespace

bool
dedup_expire_step(BlockNumber *next)
{
	const TimestampTz now = GetCurrentTimestamp();
	Windows windows = {};
	const bool more = sweep_step(Table::log_txns, next, [&](TupleTableSlot *slot) {
		if (windows.of_log.table == nullptr)
			windows_open(&windows);

		const int64 window = window_of(&windows, slot_int8(slot, txn_col_partition_id));

		return window != no_window && slot_int8(slot, txn_col_pushed_at) < now - window;
	});

	if (windows.of_log.table != nullptr)
		partition_table_close(&windows.partitions);
	return more;
}

} // namespace queen
