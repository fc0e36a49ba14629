/*
 * cancelled.cpp: ending cancelled jobs in the cleanup. See cancelled.h.
 *
 * Raises. Locks: the deleted rows, without waiting. Runs in backends and the keeper.
 */
#include "workqueue/cancelled.h"

#include "message/dead_letters.h"
#include "message/failed_deliveries.h"
#include "workqueue/ending.h"
#include "workqueue/history.h"

namespace queen
{

namespace
{

/* Its queue may be paused or have no consumer, or it may have been put off for weeks before the note was committed. */
bool
end_message(const QueueRow *queue, const core::Uuid &id, Snapshot snapshot)
{
	MessageTable messages;
	TimestampTz unused;
	IndexScan scan;
	MessageRow row;
	bool gone = true;

	message_table_open(&messages, RowExclusiveLock);
	message_scan_open(&scan, &messages, MarkedIndex::none, snapshot);
	if (index_scan_first(&scan, {&id}))
	{
		message_row_read(scan.slot, &row);
		gone = !message_is_leased(&row, GetCurrentTimestamp()) &&
			   message_delete_unless_locked(&messages, &row, snapshot, queue->queue_id);
		if (gone)
			job_end(&messages, queue, &row, JobEnd::cancelled,
					row.attempts + failed_delivery_message(messages.install_id, row.log_id, row.order, false, &unused));
	}
	index_scan_close(&scan);
	message_table_close(&messages);
	return gone;
}

/* Its consumer may have failed it before the note was committed. */
bool
end_letter(const QueueRow *queue, const core::Uuid &id, Snapshot snapshot)
{
	Relation table = open_table(Table::dead_letters, RowExclusiveLock);
	IndexScan scan;
	bool gone = true;
	int kept = 0;

	index_scan_open(&scan, table, open_index(table, {dead_col_message_id + 1}, RowExclusiveLock, false), snapshot);
	scan.own_relations = true;
	if (index_scan_first(&scan, {&id}) && slot_int8(scan.slot, dead_col_queue_id) == queue->queue_id)
	{
		gone = delete_row_unless_kept(table, &scan.slot->tts_tid, snapshot, &kept);
		if (gone)
			history_add_letter(queue, scan.slot, "cancelled");
	}
	index_scan_close(&scan);
	return gone;
}

} // namespace

bool
cancelled_job_end(const QueueRow *queue, const core::Uuid &id)
{
	/* one snapshot, which sees the job in exactly one place */
	Snapshot snapshot = register_latest_snapshot();
	const bool gone = end_message(queue, id, snapshot) && end_letter(queue, id, snapshot);

	UnregisterSnapshot(snapshot);
	return gone;
}

} // namespace queen
