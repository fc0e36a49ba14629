/*
 * dropped.cpp: deferred deletion of logs and partitions, each of which has an entry in log_dropped. See dropped.h.
 *
 * Raises. Locks: the entry and the rows to delete, without waiting; partition locks, as dropped.h says. Runs in
 * backends and workers.
 */
#include "upkeep/dropped.h"

#include "log/push/dedup_memory.h"
#include "log/segments/partition_lock.h"
#include "server/processes/agenda.h"
#include "server/tables/rewrites.h"
#include "workqueue/end/dropped_log.h"

namespace queen
{

namespace
{

/* Columns of queen.log_dropped, from 0. */
enum DroppedColumn : int
{
	col_dropped_id,
	col_log_id,
	col_partition_id,
	col_queue_id,
	col_dropped_at,
	col_tenant,
	col_queue,
	dropped_cols,
};

constexpr int step_rows = 1000;
constexpr int max_looks = 1000;		   /* one step passes this many entries that have to wait */
constexpr int64 step_time = 50 * 1000; /* microseconds */
constexpr int64 partition_grace = USECS_PER_HOUR;

void
insert_entry(int64 log_id, int64 partition_id, int64 queue_id, const QueueRow *owner = nullptr)
{
	Relation table = open_table(Table::log_dropped, RowExclusiveLock);
	const Datum values[dropped_cols] = {Int64GetDatum(next_id(Sequence::dropped_ids)),
										Int64GetDatum(log_id),
										Int64GetDatum(partition_id),
										Int64GetDatum(queue_id),
										TimestampTzGetDatum(GetCurrentTimestamp()),
										owner != nullptr ? UUIDPGetDatum(&owner->tenant) : 0,
										owner != nullptr ? CStringGetTextDatum(owner->name) : 0};
	const bool nulls[dropped_cols] = {false, log_id == 0,	   partition_id == 0, queue_id == 0,
									  false, owner == nullptr, owner == nullptr};

	Assert(partition_id == 0 || (log_id == 0 && holds_partition_lock(partition_id)));
	insert_row(table, dropped_cols, values, nulls);
	table_close(table, NoLock);
}

/* Is there a row with this key, even an uncommitted one? */
bool
row_exists(Table which, std::initializer_list<AttrNumber> columns, int64 key)
{
	SnapshotData dirty;

	InitDirtySnapshot(dirty);
	return table_has_row(which, columns, {key}, &dirty, false);
}

/*
 * Delete the rows whose index key begins with a value. Returns true if none is left; false if the budget is spent, or a
 * row is locked or uncommitted: a consumer may have found the queue before its drop committed.
 */
bool
delete_rows(Table which, std::initializer_list<AttrNumber> columns, int64 key, StepBudget *budget)
{
	IndexScan scan;
	bool done = true;
	int kept = 0;

	index_scan_open(&scan, which, columns, RowExclusiveLock, nullptr, false);
	index_scan_start(&scan, {key});
	PushActiveSnapshot(scan.snapshot);
	while (done && index_scan_next(&scan))
	{
		ItemPointerData tid = scan.slot->tts_tid;

		if (!budget->allows_row())
			done = false;
		else if (delete_row_unless_kept(scan.table, &tid, scan.snapshot, &kept))
			budget->deleted++;
		else
			done = kept > 0; /* a row that is still referenced does not hold up the others */
	}
	PopActiveSnapshot();
	index_scan_close(&scan);
	CommandCounterIncrement();
	return done && kept == 0 && !row_exists(which, columns, key);
}

/* Delete all rows of a partition. */
bool
clean_partition(int64 partition_id, StepBudget *budget)
{
	key_memory_forget(partition_id);
	return delete_rows(Table::log_segments, {1, 2}, partition_id, budget) &&
		   delete_rows(Table::log_txns, {1, 2}, partition_id, budget) &&
		   delete_rows(Table::log_cursors, {1, 2, 3}, partition_id, budget) &&
		   delete_rows(Table::log_consumers, {1, 2}, partition_id, budget) &&
		   delete_rows(Table::log_starts, {1}, partition_id, budget) &&
		   delete_rows(Table::log_partitions, {1}, partition_id, budget);
}

/* Resumes at partition *next: starting over would scan all the dead rows that an old snapshot retains. */
bool
clean_log(const DetachedLog &log, int64 *next, StepBudget *budget)
{
	const int64 log_id = log.log_id;

	for (;;)
	{
		Snapshot snapshot = register_snapshot_for({Table::log_partitions});
		PartitionTable partitions;
		PartitionRow row;
		bool found;

		partition_table_open(&partitions, AccessShareLock);
		found = partition_page(&partitions, log_id, *next, PG_INT64_MAX, snapshot, &row, 1) > 0;
		partition_table_close(&partitions);
		UnregisterSnapshot(snapshot);
		if (!found)
			break;
		*next = row.partition_id;
		if (!clean_partition(row.partition_id, budget))
			return false;
		*next = row.partition_id + 1;
	}
	if (!delete_rows(Table::log_starts, {1}, log_start_of_new(log_id), budget))
		return false;
	/* a commit that began before the drop may still be creating a partition */
	return messages_delete_log(log, budget) && !row_exists(Table::log_partitions, {2, 1}, log_id);
}

/* Delete the rows that belong to the queue rather than its log. */
bool
clean_queue(int64 queue_id, StepBudget *budget)
{
	return delete_rows(Table::log_groups, {3, 4}, queue_id, budget) &&
		   delete_rows(Table::finished_jobs, {2, 9, 3, 1}, queue_id, budget) &&
		   delete_rows(Table::job_attempts, {1, 2, 3}, queue_id, budget) &&
		   delete_rows(Table::dead_letters, {3, 1}, queue_id, budget);
}

/*
 * Is the id out of use? A statement that found it has a snapshot older than the entry. A backend may also have cached a
 * partition's id, until the invalidation reaches it; hence the grace period.
 */
bool
is_unreachable(Relation table, TupleTableSlot *slot)
{
	return row_is_known_to_all(table, slot) &&
		   (slot->tts_isnull[col_partition_id] ||
			DatumGetTimestampTz(slot->tts_values[col_dropped_at]) < GetCurrentTimestamp() - partition_grace);
}

/* Continue with the entry in the scan's slot. Returns false if it has to wait. */
bool
clean_entry(Relation table, IndexScan *scan, int64 *next_partition)
{
	StepBudget budget = {step_rows, GetCurrentTimestamp() + step_time};
	ItemPointerData tid = scan->slot->tts_tid;
	const Datum *values = scan->slot->tts_values;
	const bool *nulls = scan->slot->tts_isnull;
	bool done;

	slot_getallattrs(scan->slot);
	if (!is_unreachable(table, scan->slot) || lock_row(table, &tid, scan->snapshot, false) != TM_Ok)
		return false;

	/* rows that version 1.0 wrote have none */
	const bool has_tenant = !nulls[col_tenant];

	if (!nulls[col_partition_id])
		done = clean_partition(DatumGetInt64(values[col_partition_id]), &budget);
	else
		done = clean_log({DatumGetInt64(values[col_log_id]), has_tenant ? DatumGetUUIDP(values[col_tenant]) : nullptr,
						  DatumGetTimestampTz(values[col_dropped_at])},
						 next_partition, &budget) &&
			   (nulls[col_queue_id] || clean_queue(DatumGetInt64(values[col_queue_id]), &budget));
	if (done)
		delete_row(table, &tid);
	return done || budget.deleted > 0;
}

} // namespace

bool
log_start_raise(int64 log_id, int64 offset, TimestampTz deleted_until)
{
	const int64 id = log_start_of_new(log_id);
	LogStart start;

	log_start_read(id, &start);
	if (start.offset >= offset && start.last_created_at >= deleted_until)
		return true;
	if (!partition_lock(id))
		return false;
	log_start_read(id, &start);
	start.offset = Max(start.offset, offset);
	start.last_created_at = Max(start.last_created_at, deleted_until);
	log_start_write(id, &start);
	return true;
}

void
dropped_file_log(const QueueRow *queue, bool with_queue)
{
	insert_entry(queue->log_id, 0, with_queue ? queue->queue_id : 0, queue);
}

LocalArray<DroppedLog>
dropped_logs_of(const pg_uuid_t *tenant, const char *queue)
{
	Snapshot snapshot = register_snapshot_for({Table::log_dropped});
	LocalArray<DroppedLog> logs = {};

	table_each(Table::log_dropped, snapshot, [&](TupleTableSlot *slot) {
		slot_getallattrs(slot);
		if (!slot->tts_isnull[col_tenant] && !slot->tts_isnull[col_queue] &&
			memcmp(DatumGetUUIDP(slot->tts_values[col_tenant]), tenant, UUID_LEN) == 0 &&
			strcmp(TextDatumGetCString(slot->tts_values[col_queue]), queue) == 0)
			logs.append(
				{slot_int8(slot, col_log_id), slot->tts_isnull[col_queue_id] ? 0 : slot_int8(slot, col_queue_id)});
	});
	UnregisterSnapshot(snapshot);
	return logs;
}

bool
partition_expire(const PartitionRow *partition, const LogStart *start, TimestampTz unused)
{
	const int64 id = partition->partition_id;
	LogStart now;

	if (Max(partition->created_at, start->last_created_at) >= unused || !partition_lock(id))
		return false;
	log_start_read(id, &now);
	if (now.offset == log_start_deleted || now.last_created_at >= unused ||
		row_exists(Table::log_segments, {1, 2}, id) || row_exists(Table::log_txns, {1, 2}, id) ||
		!log_start_raise(partition->log_id, now.offset, now.last_created_at))
	{
		partition_unlock(id);
		return false;
	}
	/* a push that is waiting for the lock will see this, and look up the name again */
	now.offset = log_start_deleted;
	log_start_write(id, &now);
	insert_entry(0, id, 0);
	partition_delete(id);
	return true;
}

bool
partition_file_orphan(int64 partition_id)
{
	LogStart start;

	/* below 0 it is a log's row */
	if (partition_id < 0 || !partition_lock(partition_id))
		return false;
	if (row_exists(Table::log_segments, {1, 2}, partition_id))
	{
		partition_unlock(partition_id);
		return false;
	}
	/* a session may remember the name that the partition had */
	log_start_read(partition_id, &start);
	start.offset = log_start_deleted;
	log_start_write(partition_id, &start);
	insert_entry(0, partition_id, 0);
	return true;
}

bool
dropped_step(int64 *dropped_id, int64 *next_partition)
{
	IndexScan scan;
	int looks = 0;
	bool done = false;

	index_scan_open(&scan, Table::log_dropped, {col_dropped_id + 1}, RowExclusiveLock);
	index_scan_start(&scan, {{key_from, *dropped_id}});
	while (!done && index_scan_next(&scan))
	{
		int64 id = slot_int8(scan.slot, col_dropped_id);

		if (id != *dropped_id)
			*next_partition = 0;
		*dropped_id = id;
		/* it may have to wait for a snapshot, whose end nothing reports */
		agenda_foresee(Chore::clean_up);
		done = clean_entry(scan.table, &scan, next_partition);
		if (!done && ++looks == max_looks)
		{
			/* the next step resumes after them */
			*dropped_id = id + 1;
			*next_partition = 0;
			done = true;
		}
	}
	index_scan_close(&scan);
	return done;
}

} // namespace queen
