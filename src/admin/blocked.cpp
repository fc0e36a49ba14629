/*
 * blocked.cpp: the rows of pg_stat_queen_blocked.
 *
 * Raises. No locks but the tables'. Runs in backends and on a standby. Reads all cursors, with the latest snapshot: the
 * statement's own may be older, and would show a cursor twice when its era moved in this transaction.
 */
#include "log/names/groups.h"
#include "log/names/partitions.h"
#include "log/names/queues.h"
#include "log/pop/failed_deliveries.h"
#include "log/segments/cursors.h"
#include "log/segments/log_reader.h"

namespace queen
{

namespace
{

struct Names
{
	QueueRow queue;
	GroupRow group;
	PartitionRow partition;
};

enum BlockedColumn : int
{
	col_tenant,
	col_queue,
	col_partition,
	col_consumer_group,
	col_msg_offset,
	col_reason,
	col_attempts,
	col_blocked_until,
	col_error,
	col_blocking_xid,
	blocked_cols,
};

/* Why a cursor's partition delivers nothing although something is there. */
struct Block
{
	const char *reason; /* null: it delivers, or nothing is there */
	int64 offset;
	TransactionId xid; /* who is in the way */
};

/* The transaction that has taken or locked a cursor in the slot and not ended, if there is one. */
TransactionId
holder_of(TupleTableSlot *slot)
{
	const auto [xmax, infomask] = row_holder(slot);
	TransactionId holder = InvalidTransactionId;
	MultiXactMember *members;
	int count;

	if (!row_is_locked(slot))
		return InvalidTransactionId;
	if ((infomask & HEAP_XMAX_IS_MULTI) == 0)
		return xmax;
	count = GetMultiXactIdMembers(xmax, &members, false, HEAP_XMAX_IS_LOCKED_ONLY(infomask));
	for (int i = 0; i < count; i++)
		if (TransactionIdIsInProgress(members[i].xid))
			holder = members[i].xid;
	return holder;
}

/* cursor: gets what its last delivery has left, if that rolled back. */
Block
find_block(SegmentTable *segments, int64 partition_id, int64 group_id, TransactionId holder, Cursor *cursor,
		   TimestampTz now)
{
	Block block = {};
	LogReader reader;

	if (cursor->blocked && cursor->blocked_until > now)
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
			else if (failed_delivery_add(RelationGetRelid(segments->table), partition_id, group_id, head, false,
										 cursor) > 0 &&
					 cursor->blocked_until > now)
				block = {"retry delay", head, InvalidTransactionId};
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

/* What the ids of a cursor are called; false when it is being cleaned away. */
bool
find_names(QueueTable *queues, PartitionTable *partitions, int64 partition_id, int64 group_id, Names *names)
{
	return partition_find_by_id(partitions, partition_id, &names->partition) &&
		   group_find_by_id(group_id, &names->group) && queue_find_by_id(queues, names->group.queue_id, &names->queue);
}

/* A call under way. */
struct Report
{
	ReturnSetInfo *rsinfo;
	TimestampTz now;
	QueueTable queues;
	PartitionTable partitions;
	SegmentTable segments;
	EraHandle cursors;
	Snapshot snapshot;
};

/* A row, if the cursor of a group in a partition delivers nothing although something is there. */
void
report_cursor(Report *report, int64 partition_id, int64 group_id, TransactionId holder, Cursor *cursor)
{
	const Block block = find_block(&report->segments, partition_id, group_id, holder, cursor, report->now);
	Names names;
	Datum values[blocked_cols] = {};
	bool nulls[blocked_cols] = {};

	if (block.reason == nullptr || !find_names(&report->queues, &report->partitions, partition_id, group_id, &names))
		return;
	values[col_tenant] = UUIDPGetDatum(&names.queue.tenant);
	values[col_queue] = CStringGetTextDatum(names.queue.name);
	values[col_partition] = CStringGetTextDatum(names.partition.name);
	values[col_consumer_group] = CStringGetTextDatum(names.group.name);
	values[col_msg_offset] = Int64GetDatum(block.offset);
	values[col_reason] = CStringGetTextDatum(block.reason);
	values[col_attempts] = Int32GetDatum(cursor_deliveries(cursor, block.offset));
	nulls[col_blocked_until] = TransactionIdIsValid(block.xid);
	values[col_blocked_until] = TimestampTzGetDatum(cursor->blocked_until);
	nulls[col_error] = cursor->last_error == nullptr;
	values[col_error] = PointerGetDatum(cursor->last_error);
	nulls[col_blocking_xid] = !TransactionIdIsValid(block.xid);
	values[col_blocking_xid] = TransactionIdGetDatum(block.xid);
	tuplestore_putvalues(report->rsinfo->setResult, report->rsinfo->setDesc, values, nulls);
}

/* Read a whole table with a snapshot, each row in a memory context that is reset after it. */
void
scan_table(Report *report, Table which, Snapshot snapshot, void (*fn)(Report *, TupleTableSlot *, Snapshot))
{
	Relation table = open_table(which, AccessShareLock);
	TupleTableSlot *slot = table_slot_create(table, nullptr);
	TableScanDesc scan = table_beginscan(table, snapshot, 0, nullptr, SO_NONE);
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen blocked", ALLOCSET_DEFAULT_SIZES);

	while (table_scan_getnextslot(scan, ForwardScanDirection, slot))
	{
		MemoryContext caller = MemoryContextSwitchTo(per_row);

		CHECK_FOR_INTERRUPTS();
		fn(report, slot, snapshot);
		MemoryContextSwitchTo(caller);
		MemoryContextReset(per_row);
	}
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	table_close(table, NoLock);
	MemoryContextDelete(per_row);
}

void
report_state(Report *report, TupleTableSlot *slot, Snapshot snapshot)
{
	int64 keys[2];
	Cursor cursor;

	(void) snapshot;
	cursor_read_slot(slot, keys, &cursor);
	report_cursor(report, keys[0], keys[1], holder_of(slot), &cursor);
}

/* First contact of a group with a partition: what it has inserted is in no other's sight. */
void
report_birth(Report *report, TupleTableSlot *slot, Snapshot dirty)
{
	const TransactionId holder = dirty->xmin;
	Cursor cursor;
	bool isnull;

	if (TransactionIdIsValid(holder))
		report_cursor(report, DatumGetInt64(slot_getattr(slot, 1, &isnull)),
					  DatumGetInt64(slot_getattr(slot, 2, &isnull)), holder, &cursor);
}

/* A first contact that rolled back has left no row at all. */
void
report_failed(int64 partition_id, int64 group_id, int64 head, void *arg)
{
	Report *report = (Report *) arg;
	Cursor cursor;

	cursor.committed = head - 1;
	if (era_seek(&report->cursors, {partition_id, group_id}, report->snapshot) == EraSeek::absent)
		report_cursor(report, partition_id, group_id, InvalidTransactionId, &cursor);
}

} // namespace

QUEEN_FUNCTION(queen_stat_blocked)

/*
 * queen.stat_blocked() returns setof (tenant, queue, partition, consumer_group, msg_offset, reason, attempts,
 * blocked_until, error, blocking_xid)
 */
Datum
queen_stat_blocked(PG_FUNCTION_ARGS)
{
	Report report = {};
	SnapshotData dirty;

	InitMaterializedSRF(fcinfo, 0);
	report.rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	report.now = GetCurrentTimestamp();
	queue_table_open(&report.queues, AccessShareLock);
	partition_table_open(&report.partitions, AccessShareLock);
	segment_table_open(&report.segments);
	era_open_to_read(&report.cursors, &cursor_table);
	report.snapshot = register_latest_snapshot();
	scan_table(&report, Table::log_cursors, report.snapshot, report_state);
	failed_delivery_each(own_tables(), report_failed, &report);
	era_close(&report.cursors);
	UnregisterSnapshot(report.snapshot);
	InitDirtySnapshot(dirty);
	scan_table(&report, Table::log_consumers, &dirty, report_birth);
	segment_table_close(&report.segments);
	partition_table_close(&report.partitions);
	queue_table_close(&report.queues);
	return (Datum) 0;
}

} // namespace queen
