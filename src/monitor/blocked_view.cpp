/*
 * blocked_view.cpp: the rows of pg_stat_queen_blocked, and queen.list_blocked.
 *
 * Raises. No locks but the tables'. Runs in backends and on a standby. The view reads all cursors and all messages of work
 * queues, with the latest snapshot: the statement's own may be older, and would show a cursor twice when its era moved
 * in this transaction.
 */
#include "log/catalog/groups.h"
#include "log/catalog/partitions.h"
#include "log/segments/cursors.h"
#include "log/segments/log_reader.h"
#include "log/segments/tail_lock.h"
#include "message/failed_deliveries.h"
#include "monitor/few_cursors.h"
#include "monitor/visible_errors.h"
#include "queue/queues.h"
#include "server/calls/result_rows.h"
#include "server/memory/containers.h"
#include "server/memory/row_context.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

namespace
{

/* Why a partition delivers nothing although it has messages. */
struct Blockage
{
	const char *reason; /* null if it is not blocked */
	int64 offset;
	TransactionId xid; /* the blocking transaction */
};

/* Also adds deliveries that rolled back to *cursor. */
Blockage
find_block(SegmentTable *segments, int64 partition_id, int64 group_id, TransactionId holder, Cursor *cursor,
		   TimestampTz now)
{
	Blockage block = {};
	LogReader reader;

	if (cursor_awaits_retry(cursor, partition_id, now))
		return {"retry delay", cursor->attempt_offset, InvalidTransactionId};
	if (cursor->leased && cursor->lease_until > now)
		return block;
	if (log_surely_empty_after(segments, partition_id, cursor->committed))
		return block;
	log_reader_open(&reader, segments, partition_id, cursor->committed + 1);
	switch (log_reader_next(&reader))
	{
		case ReadResult::segment:
		{
			const int64 head = Max(reader.base, cursor->committed + 1);

			if (TransactionIdIsValid(holder))
				block = {"open transaction", head, SubTransGetTopmostTransaction(holder)};
			else
			{
				cursor_show_failures(partition_id, group_id, cursor);
				if (cursor_awaits_retry(cursor, partition_id, now))
					block = {"retry delay", cursor->attempt_offset, InvalidTransactionId};
			}
			break;
		}
		case ReadResult::end:
			break;
		default:
			if (TransactionIdIsValid(reader.running))
				block = {"behind a push", reader.want, SubTransGetTopmostTransaction(reader.running)};
			break;
	}
	log_reader_close(&reader);
	return block;
}

/* A call under way. */
struct BlockedReport
{
	FunctionCallInfo fcinfo;
	TimestampTz now;
	PartitionTable partitions;
	SegmentTable segments;
	EraHandle cursors;
	Snapshot snapshot;
	int64 queue_id; /* 0: all */
	int64 rows_left = PG_INT64_MAX;
};

/* Counts the row, if it is wanted. */
bool
admit_row(BlockedReport *report, const QueueRow *queue, const char *group = nullptr)
{
	if (report->queue_id == 0)
		return true;
	return report->queue_id == queue->queue_id &&
		   may_see_group(report->fcinfo, name_from_cstring(queue->name), group) && report->rows_left-- > 0;
}

/* Add a row if the cursor is blocked. */
void
report_cursor(BlockedReport *report, int64 partition_id, int64 group_id, TransactionId holder, Cursor *cursor)
{
	const Blockage block = find_block(&report->segments, partition_id, group_id, holder, cursor, report->now);
	const bool has_xid = TransactionIdIsValid(block.xid);
	PartitionRow partition;
	GroupRow group;
	QueueRow queue;

	/* a cursor without names is about to be cleaned up */
	if (block.reason == nullptr || !partition_find_by_id(&report->partitions, partition_id, &partition) ||
		!group_find_by_id(group_id, &group) || !queue_find_by_id(group.queue_id, &queue) ||
		!admit_row(report, &queue, group.name))
		return;

	const char *error = cursor->last_error != nullptr ? text_to_cstring(cursor->last_error) : nullptr;

	/* a group's own consumers see its errors, too */
	if (sees_all_statistics(report->fcinfo))
		error = visible_error(&queue.tenant, queue.name, error);
	put_row(report->fcinfo, {&queue.tenant, queue.name, partition.name, group.name, block.offset, block.reason,
							 cursor_deliveries(cursor, block.offset), null_if(has_xid, cursor->blocked_until), error,
							 datum_cell(TransactionIdGetDatum(block.xid), !has_xid)});
}

/* Like table_each, in a memory context that is reset after each row. */
template <typename Visit>
void
scan_for_blocked(Table which, Snapshot snapshot, Visit visit)
{
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen blocked", ALLOCSET_DEFAULT_SIZES);

	table_each(which, snapshot, [&](TupleTableSlot *slot) { with_row_context(per_row, [&] { visit(slot); }); });
	MemoryContextDelete(per_row);
}

/* A group's first claim of a partition leaves no cursor at all if it rolls back. */
void
report_failed(BlockedReport *report, int64 partition_id, int64 group_id, int64 head)
{
	Cursor cursor;
	GroupRow group;

	if (report->queue_id != 0 && (!group_find_by_id(group_id, &group) || group.queue_id != report->queue_id))
		return;
	cursor.committed = head - 1;
	if (era_seek(&report->cursors, {partition_id, group_id}, report->snapshot) == EraSeek::absent)
		report_cursor(report, partition_id, group_id, InvalidTransactionId, &cursor);
}

/* pg_locks does not show tail locks. Their waits concern no group in particular. */
void
report_append(BlockedReport *report, int64 partition_id, TransactionId holder)
{
	PartitionRow partition;
	QueueRow queue;

	if (partition_find_by_id(&report->partitions, partition_id, &partition) &&
		queue_find_by_log(partition.log_id, &queue) && admit_row(report, &queue))
		put_row(report->fcinfo,
				{&queue.tenant, queue.name, partition.name, nullptr, nullptr, "append lock", nullptr, nullptr, nullptr,
				 datum_cell(TransactionIdGetDatum(holder), !TransactionIdIsValid(holder))});
}

/* A transaction that holds messages of a work queue. It is its own hash key, so it must have no padding. */
struct JobHolder
{
	int64 log_id;
	int64 xid;
};

struct JobHolderEntry
{
	JobHolder key;
};

/* One row for each work queue and transaction that has taken, completed or locked some of its messages. */
void
report_jobs(BlockedReport *report)
{
	LocalHash<JobHolderEntry, JobHolder> reported = {};

	reported.create("queen job holders");
	scan_for_blocked(Table::messages, report->snapshot, [&](TupleTableSlot *slot) {
		TransactionId holder = row_locker(slot);
		JobHolder key;
		QueueRow queue;

		if (!TransactionIdIsValid(holder))
			return;
		holder = SubTransGetTopmostTransaction(holder);
		key = {slot_int8(slot, message_col_log_id), holder};
		if (reported.find(key) != nullptr)
			return;
		(void) reported.enter(key);
		if (queue_find_by_log(key.log_id, &queue))
			put_row(report->fcinfo, {&queue.tenant, queue.name, nullptr, nullptr, nullptr, "open transaction", nullptr,
									 nullptr, nullptr, datum_cell(TransactionIdGetDatum(holder), false)});
	});
	reported.destroy();
}

void
blocked_report_open(BlockedReport *report)
{
	report->now = GetCurrentTimestamp();
	partition_table_open(&report->partitions, AccessShareLock);
	segment_table_open(&report->segments);
	era_open_to_read(&report->cursors, &cursor_table);
	report->snapshot = register_latest_snapshot();
}

/* Adds the rows that need no cursor. */
void
blocked_report_close(BlockedReport *report)
{
	failed_delivery_each(own_install_id(), std::bind_front(report_failed, report));
	era_close(&report->cursors);
	UnregisterSnapshot(report->snapshot);
	tail_lock_each_blocking(std::bind_front(report_append, report));
	segment_table_close(&report->segments);
	partition_table_close(&report->partitions);
}

} // namespace

/*
 * queen_internal.stat_blocked() returns setof (tenant, queue, partition, consumer_group, msg_offset, reason, attempts,
 * blocked_until, error, blocking_xid)
 */
SQL_FUNCTION(queen_stat_blocked)
{
	BlockedReport report = {fcinfo};
	SnapshotData dirty;

	InitMaterializedSRF(fcinfo, 0);
	blocked_report_open(&report);
	scan_for_blocked(Table::log_cursors, report.snapshot, [&](TupleTableSlot *slot) {
		int64 keys[2];
		Cursor cursor;

		cursor_read_slot(slot, keys, &cursor);
		report_cursor(&report, keys[0], keys[1], row_locker(slot), &cursor);
	});
	report_jobs(&report);
	InitDirtySnapshot(dirty);
	/* cursors that running transactions are creating */
	scan_for_blocked(Table::log_consumers, &dirty, [&](TupleTableSlot *slot) {
		Cursor cursor;

		if (TransactionIdIsValid(dirty.xmin))
			report_cursor(&report, slot_int8(slot, 0), slot_int8(slot, 1), dirty.xmin, &cursor);
	});
	blocked_report_close(&report);
	return keep_visible_statistics(fcinfo);
}

/* queen.list_blocked(queue, max_rows) returns the same columns */
SQL_FUNCTION(queen_list_blocked)
{
	const Name name = queue_argument(fcinfo, Right::consumer);
	BlockedReport report = {fcinfo};
	LocalArray<CursorKey> keys = {};
	QueueRow queue;

	report.rows_left = max_rows_argument(fcinfo, 1);
	queue_get(setting_tenant(), name, &queue);
	InitMaterializedSRF(fcinfo, 0);
	if (queue.kind != QueueKind::log)
		return (Datum) 0;
	report.queue_id = queue.queue_id;
	blocked_report_open(&report);
	if (!few_cursors_list(&queue, report.snapshot, &keys))
		keys = few_cursors_blocked(&queue);
	for (const CursorKey &key : keys)
	{
		Cursor cursor;

		if (report.rows_left <= 0 ||
			era_seek(&report.cursors, {key.partition_id, key.group_id}, report.snapshot) != EraSeek::found)
			continue;
		cursor_read(&report.cursors, &cursor);
		report_cursor(&report, key.partition_id, key.group_id, row_locker(report.cursors.scan.slot), &cursor);
	}
	blocked_report_close(&report);
	return (Datum) 0;
}

} // namespace queen
