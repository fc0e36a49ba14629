/*
 * drop.cpp: queen.drop_queue and purge_queue. README.md has the protocol between them and pushes.
 *
 * Raises. Waits for and locks the rows of the queue, its groups, rules, timers and their dead letters. Locks each
 * partition briefly, and waits for the transactions that have written to the log.
 */
#include "admin/drop.h"

#include "capture/pace.h"
#include "handlers/handler_rows.h"
#include "hotlist/xact_notes.h"
#include "limits/overrides.h"
#include "log/catalog/groups.h"
#include "log/catalog/partition_walk.h"
#include "log/push/push_buffer.h"
#include "log/segments/cursors.h"
#include "log/segments/ends_walk.h"
#include "log/segments/log_reader.h"
#include "log/segments/partition_lock.h"
#include "log/segments/segment_rows.h"
#include "message/dead_letters.h"
#include "queue/drop_lock.h"
#include "queue/event_counts.h"
#include "queue/queues.h"
#include "server/memory/containers.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/tables/rewrites.h"
#include "server/transactions/audit.h"
#include "server/transactions/timed_wait.h"
#include "timer_store/timer_rules.h"
#include "upkeep/dropped.h"
#include "workqueue/end/cleaner.h"
#include "workqueue/end/dropped_log.h"
#include "workqueue/end/ending.h"
#include "workqueue/results/result_writes.h"

namespace queen
{

namespace
{

/* Transactions that were seen to write into the log. */
using Writers = LocalArray<TransactionId>;

/* Transactions that may have written segments: a writer, even if prepared, locks queen.log_segments until it ends. */
struct Suspects
{
	VirtualTransactionId *vxids;
	int count;
};

Suspects
find_suspects(Relation segments)
{
	Suspects suspects;
	LOCKTAG tag;

	SET_LOCKTAG_RELATION(tag, segments->rd_lockInfo.lockRelId.dbId, segments->rd_lockInfo.lockRelId.relId);
	suspects.vxids = GetLockConflicts(&tag, ShareLock, &suspects.count);
	return suspects;
}

bool
any_is_left(Suspects *suspects)
{
	while (suspects->count > 0 && VirtualXactLock(suspects->vxids[suspects->count - 1], false))
		suspects->count--;
	return suspects->count > 0;
}

void
add_writer(Writers *writers, TransactionId xid)
{
	Assert(!TransactionIdIsCurrentTransactionId(xid));
	for (const TransactionId known : *writers)
		if (known == xid)
			return;
	writers->append(xid);
}

/*
 * Find the running transactions with segments in a partition. These may lie below committed segments, but not below any
 * cursor, and there are none once all suspects have ended.
 */
void
find_writers(const SegmentTable *segments, const EraHandle *cursors, int64 partition_id, Suspects *suspects,
			 Writers *writers)
{
	constexpr int rows_between = 100; /* checks of the suspects */
	Snapshot snapshot = register_latest_snapshot();
	CursorWalk passed;
	IndexScan scan;
	int rows = 0;

	cursor_walk_open(&passed, cursors, partition_id, snapshot);
	index_scan_open_dirty(&scan, segments->table, segments->index);
	index_scan_start(&scan, {partition_id});
	while (index_scan_next(&scan, BackwardScanDirection) &&
		   !cursor_walk_passed(&passed, slot_int8(scan.slot, segment_col_end_offset)))
	{
		CHECK_FOR_INTERRUPTS();
		if (TransactionIdIsValid(scan.dirty.xmin))
			add_writer(writers, scan.dirty.xmin);
		if (++rows % rows_between == 0 && !any_is_left(suspects))
			break;
	}
	index_scan_close(&scan);
	cursor_walk_close(&passed);
	UnregisterSnapshot(snapshot);
}

/*
 * Make every later push notice the drop. Locking a partition discards its cached tail, and a push that finds no tail
 * checks the queue's row with a dirty snapshot. The walk is dirty, too, because a push may have written to a partition
 * that its own transaction is creating.
 */
void
pass_partitions(const QueueRow *queue)
{
	SnapshotData dirty;
	PartitionWalk walk;

	InitDirtySnapshot(dirty);
	partition_walk_open(&walk, queue->log_id, 0, &dirty);
	while (const PartitionRow *partition = partition_walk_next(&walk))
	{
		if (!partition_lock(partition->partition_id))
			raise_partition_locked(partition->name, queue->name);
		partition_unlock(partition->partition_id);
	}
	partition_walk_close(&walk);
}

/* Stop new writers of the log, and wait for those that came first. */
void
wait_for_writers(const QueueRow *queue)
{
	Writers writers = {};
	SnapshotData dirty;
	SegmentTable segments;
	Suspects suspects;
	EraHandle cursors;
	PartitionWalk walk;
	const PartitionRow *partition;

	/* the queue's row has been changed already */
	Assert(TransactionIdIsValid(GetTopTransactionIdIfAny()));
	if (queue->kind == QueueKind::work)
	{
		drop_lock_exclusive(queue->log_id, queue->name);
		return;
	}
	pass_partitions(queue);
	InitDirtySnapshot(dirty);
	segment_table_open(&segments);
	suspects = find_suspects(segments.table);
	era_open(&cursors, &cursor_table);
	partition_walk_open(&walk, queue->log_id, 0, &dirty);
	while (any_is_left(&suspects) && (partition = partition_walk_next(&walk)) != nullptr)
		find_writers(&segments, &cursors, partition->partition_id, &suspects, &writers);
	partition_walk_close(&walk);
	era_close(&cursors);
	segment_table_close(&segments);
	for (const TransactionId xid : writers)
		XactLockTableWait(xid, nullptr, nullptr, XLTW_None);
}

/* Start the new log where the old one ends, so that clients that remember offsets never see one reused. */
void
continue_offsets(const QueueRow *queue)
{
	const int64 new_log_id = DatumGetInt64(queue->values[queue_col_log_id]);
	Snapshot snapshot = register_snapshot_for({Table::log_partitions, Table::log_starts, Table::log_segments});
	SegmentTable segments;
	LogPositions positions;
	EndsWalk walk;
	LogStart start;
	int64 end;

	log_start_read(log_start_of_new(queue->log_id), &start);
	end = start.offset;
	segment_table_open(&segments);
	log_positions_open(&positions, &segments, nullptr);
	ends_walk_open(&walk, &positions, queue->log_id, snapshot, EndsDetail::none);
	while (ends_walk_next(&walk))
		for (const PageEnds &ends : walk.page)
			if (ends.first != log_start_deleted)
				end = Max(end, ends.last + 1);
	ends_walk_close(&walk);
	log_positions_close(&positions);
	segment_table_close(&segments);
	UnregisterSnapshot(snapshot);
	/* nobody else knows the new log */
	(void) log_start_raise(new_log_id, end);
}

/*
 * Call this with the log locked. A producer with a dedup_key locks the log before a timer, so the other order would
 * deadlock with it. A fire takes the timer first, but soon gives up waiting for the log, and leaves the timer to us.
 */
void
delete_delayed_jobs(Name name)
{
	if (!within_flush_timeout([&] { (void) timers_delete_of_queue(setting_tenant(), name, true, results_purge); }))
		ereport(
			ERROR,
			(errcode(errcode_flush_timeout),
			 errmsg("could not lock a delayed job of queue \"%s\" within queen.flush_timeout", name_to_cstring(name)),
			 errdetail("Another open transaction has cancelled or changed it."), errhint("Retry the transaction.")));
}

/* A job may have been buried while it was being cancelled. Its letter outlasts a purge, but its note does not. */
void
end_cancelled_jobs(const QueueRow *queue)
{
	if (queue->kind == QueueKind::work)
		for (const core::Uuid &id : job_notes_cancelled(queue->log_id))
			(void) noted_job_end(queue, id, JobNote::cancelled);
}

void
end_jobs(const QueueRow *queue, JobEnd end)
{
	if (queue->kind == QueueKind::work)
		messages_delete_with_results(&queue->tenant, queue->log_id, results_purge);
	jobs_end_all(queue, end);
}

} // namespace

bool
queue_drop(const pg_uuid_t *tenant, Name name)
{
	QueueRow queue;
	bool found;

	found = queue_delete(tenant, name, &queue);
	if (found)
	{
		wait_for_writers(&queue);
		end_jobs(&queue, JobEnd::dropped);
		group_delete_all(queue.queue_id);
		overrides_delete_all(&queue);
		dropped_file_log(&queue, true);
		event_note_queue_gone(own_install_id(), queue.queue_id);
		xact_notes_set_changed();
		xact_notes_forget_queue(own_install_id(), queue.queue_id);
	}
	return found;
}

/* queen.drop_queue(queue) returns boolean */
SQL_FUNCTION(queen_drop_queue)
{
	Name name;
	bool found;
	int64 waiting;

	guard_write("queen.drop_queue()");
	name = queue_argument(fcinfo, Right::admin);
	/* do this before deleting the queue's row: a transaction that is firing one of these would wait for us */
	waiting = rules_delete_of_queue(setting_tenant(), name) +
			  timers_delete_of_queue(setting_tenant(), name, false, results_purge);
	waiting += handlers_delete_of_queue(setting_tenant(), name);
	found = queue_drop(setting_tenant(), name);
	/* even a missing queue may have dead timers, and pushes in our buffer */
	waiting += dead_letters_delete_of_no_queue(setting_tenant(), name);
	push_buffer_void(setting_tenant(), name);
	if (found || waiting > 0)
		audit_queue("dropped", name);
	for (const Capture &capture : captures_all())
		if (capture.is_into(setting_tenant(), name_to_cstring(name)))
			ereport(WARNING,
					(errcode(ERRCODE_WARNING),
					 errmsg("table \"%s\" is still captured into queue \"%s\"", get_rel_name(capture.source),
							capture.queue),
					 errdetail("Its next change will create the queue again."), errhint("Call queen.drop_capture().")));
	return BoolGetDatum(found || waiting > 0);
}

/* queen.purge_queue(queue) returns boolean */
SQL_FUNCTION(queen_purge_queue)
{
	Name name;
	QueueRow queue;
	bool found;

	guard_write("queen.purge_queue()");
	name = queue_argument(fcinfo, Right::admin);
	found = queue_renew_log(setting_tenant(), name, &queue);
	if (found)
	{
		wait_for_writers(&queue);
		if (queue.kind == QueueKind::work)
			delete_delayed_jobs(name);
		end_cancelled_jobs(&queue);
		end_jobs(&queue, JobEnd::purged);
		capture_note_purge(&queue);
		continue_offsets(&queue);
		group_renew_all(queue.queue_id);
		dropped_file_log(&queue, false);
		audit_queue("purged", name);
		xact_notes_set_changed();
		xact_notes_forget_queue(own_install_id(), queue.queue_id);
	}
	push_buffer_void(setting_tenant(), name);
	return BoolGetDatum(found);
}

} // namespace queen
