/*
 * append.cpp: the log as its own allocator. See append.h.
 *
 * Raises. Locks: one partition or its cached tail, from the search for the newest segment to the end of the index
 * insert. Runs in backends, in PRE_COMMIT.
 */
#include "log/push/append.h"

#include "log/push/pushed_partitions.h"
#include "log/segments/partition_lock.h"
#include "log/segments/segment_rows.h"
#include "log/segments/starts.h"
#include "log/segments/tail_cache.h"
#include "log/segments/tail_lock.h"
#include "server/clock_steps.h"
#include "server/tables/relations.h"
#include "server/tables/rewrites.h"

namespace queen
{
namespace
{
/* A larger segment takes so long to write that the heavyweight lock's cost does not matter. */
constexpr Size max_under_tail_lock = 64 * 1024;

/* Safely below the size at which a row is toasted, about a quarter of a page. */
constexpr Size never_toasted = BLCKSZ / 5;

/*
 * The end and time of what retention has deleted. Takes the latest snapshot under the lock, since that of a
 * REPEATABLE READ transaction may predate the deletion.
 */
Tail
deleted_tail(Appender *appender, int64 partition_id)
{
	Snapshot snapshot = register_latest_snapshot();
	LogStart start;

	index_scan_set_snapshot(&appender->start, snapshot);
	log_start_find(&appender->start, partition_id, &start);
	index_scan_set_snapshot(&appender->start, InvalidSnapshot);
	UnregisterSnapshot(snapshot);
	return {start.offset, start.last_created_at};
}

/* The end and time of the newest segment, whether it is deleted, committed, or of a running transaction. */
Tail
search_tail(Appender *appender, int64 partition_id)
{
	static constinit HintCache cache = {};
	IndexScan *scan = &appender->tail;

	Assert(holds_partition_lock(partition_id));

	Tail tail = deleted_tail(appender, partition_id);

	/* in an empty partition, the search would otherwise visit every deleted segment that an old snapshot keeps */
	index_scan_set_keys(scan, {partition_id, {key_from, tail.base}});
	if (index_scan_newest(scan, &cache, partition_id, 0, segment_col_base_offset + 1))
	{
		tail.base = slot_int8(scan->slot, segment_col_end_offset) + 1;
		tail.created_at = Max(tail.created_at, slot_int8(scan->slot, segment_col_created_at));
		ExecClearTuple(scan->slot);
	}
	return tail;
}

void
open_search(Appender *appender)
{
	MemoryContext caller = MemoryContextSwitchTo(appender->context);

	/* opening a table may wait for its lock */
	Assert(!holds_any_tail_lock());
	appender->starts = open_table(Table::log_starts, RowExclusiveLock);
	appender->starts_index = open_index(appender->starts, {start_col_partition_id + 1}, AccessShareLock);
	appender->segments_index =
		open_index(appender->segments, {segment_col_partition_id + 1, segment_col_base_offset + 1}, RowExclusiveLock);
	index_scan_open_dirty(&appender->tail, appender->segments, appender->segments_index);
	index_scan_open(&appender->start, appender->starts, appender->starts_index,
					SnapshotAny); /* replaced before each use */
	lock_tables({Table::queues});
	appender->can_search = true;
	MemoryContextSwitchTo(caller);
}

void
close_search(Appender *appender)
{
	index_scan_close(&appender->start);
	index_scan_close(&appender->tail);
	index_close(appender->segments_index, NoLock);
	index_close(appender->starts_index, NoLock);
	table_close(appender->starts, NoLock);
}

/* Is the table as the extension created it? */
bool
table_is_as_installed(const TableWriter *writer)
{
	return writer->altered == nullptr && writer->table->rd_rel->relam == HEAP_TABLE_AM_OID &&
		   table_writer_has_only_primary_key(writer);
}

/* The insertion would take these locks itself, but under the tail lock, where a deadlock would go undetected. */
void
lock_toast(Appender *appender)
{
	const Oid toast_id = appender->segments->rd_rel->reltoastrelid;
	Relation toast;
	List *indexes;

	Assert(!holds_any_tail_lock());
	if (appender->toast_locked || !OidIsValid(toast_id))
		return;
	toast = table_open(toast_id, RowExclusiveLock);
	indexes = RelationGetIndexList(toast);
	for (int i = 0; i < list_length(indexes); i++)
		index_close(index_open(list_nth_oid(indexes, i), RowExclusiveLock), NoLock);
	list_free(indexes);
	table_close(toast, NoLock);
	appender->toast_locked = true;
}

/* What an append holds. */
enum class Held
{
	nothing, /* a wait timed out */
	tail,
	partition_with_tail, /* the tail has been taken out of the cache */
	partition,
};

/* Exclude other appends, and fetch the tail if it is cached. light: the tail lock is enough in that case. */
Held
lock_for_append(Oid install_id, int64 partition_id, bool light, Tail *tail)
{
	bool cached;

	if (light)
	{
		if (!tail_lock(partition_id))
			return Held::nothing;
		if (tail_find(install_id, partition_id, tail))
			return Held::tail;
		tail_unlock();
	}
	if (!partition_lock_for_append(partition_id) || !tail_lock(partition_id))
		return Held::nothing;
	cached = tail_find(install_id, partition_id, tail);
	if (cached && light)
	{
		/* taking the tail out would send more appends to the partition's lock, whose queue would never drain */
		partition_unlock(partition_id);
		return Held::tail;
	}
	if (cached)
		tail_forget(install_id, partition_id);
	tail_unlock();
	return cached ? Held::partition_with_tail : Held::partition;
}

void
unlock_after_append(int64 partition_id, Held held)
{
	if (held == Held::tail)
		tail_unlock();
	else
		partition_unlock(partition_id);
}

} // namespace

void
appender_open(Appender *appender)
{
	appender->segments = open_table(Table::log_segments, RowExclusiveLock);
	table_writer_open(&appender->writer, appender->segments, segment_cols, false);
	appender->context = CurrentMemoryContext;
	appender->plain = table_is_as_installed(&appender->writer);
	appender->toast_locked = false;
	appender->can_search = false;
	if (!TailCache::exists())
		open_search(appender);
}

void
appender_close(Appender *appender)
{
	if (appender->can_search)
		close_search(appender);
	table_writer_close(&appender->writer);
	table_close(appender->segments, NoLock);
}

/*
 * A drop or purge first changes the queue's row. Then it locks each partition, even an uncommitted one, which evicts
 * the tail, and waits for the writers that it finds there. So a cached tail proves that no drop has passed since it was
 * cached, and a later drop will find us. Without a tail, the queue's row has to be checked.
 */
static LogState
look_for_drop(Appender *appender, const FlushTarget *target, const Tail *tail, TransactionId *changer)
{
	Assert(holds_partition_lock(target->known.partition_id));
	if (tail->base == log_start_deleted)
		return LogState::gone;
	return queue_log_state(target->known.queue_id, target->known.log_id, changer);
}

Append
append_segment(Appender *appender, const FlushTarget *target, uint32 count, Datum blob, bool known,
			   TransactionId *changer)
{
	const Oid install_id = RelationGetRelid(appender->segments);
	const int64 partition_id = target->known.partition_id;
	const Size size = VARSIZE(DatumGetPointer(blob));
	const bool light = TailCache::exists() && appender->plain && size <= max_under_tail_lock;
	LogState log = LogState::alive;
	Append result = Append::gone;
	Tail tail = {};
	Held held;

	Assert(count > 0 && count <= core::segment_max_frames);
	Assert(ActiveSnapshotSet());
	pushed_partitions_reserve();
	if (light && size > never_toasted)
		lock_toast(appender);
	/* the transaction id is taken before the lock: less to do under it */
	(void) GetCurrentTransactionId();
	held = lock_for_append(install_id, partition_id, light, &tail);
	if (held == Held::nothing)
		raise_partition_locked(name_to_cstring(target->buffered->name), name_to_cstring(target->buffered->queue->name));

	if (held == Held::partition)
	{
		if (!appender->can_search)
			open_search(appender);
		tail = search_tail(appender, partition_id);
		log = look_for_drop(appender, target, &tail, changer);
	}
	if (log == LogState::changing && !known)
		result = Append::changing;
	else if (log != LogState::gone)
	{
		const TimestampTz now = GetCurrentTimestamp();
		SegmentRow row;

		/* stamped under the lock and never below the predecessor's: a clock that steps back does not break the order */
		tail.created_at = Max(now, tail.created_at);
		if (is_from_future(tail.created_at, now))
			row.set_pushed_at(now);
		row.values[segment_col_partition_id] = Int64GetDatum(partition_id);
		row.values[segment_col_base_offset] = Int64GetDatum(tail.base);
		row.values[segment_col_end_offset] = Int64GetDatum(tail.base + count - 1);
		row.values[segment_col_created_at] = TimestampTzGetDatum(tail.created_at);
		row.values[segment_col_blob] = blob;
		Assert(held == Held::tail ? holds_tail_lock(partition_id) : holds_partition_lock(partition_id));
		/* user code must not run under the tail lock */
		Assert(appender->plain || !holds_any_tail_lock());
		table_writer_insert(&appender->writer, row.values, row.nulls);
		/* not reached if the insertion fails: the row is then never visible, and the tail does not advance */
		tail.base += count;
		/* a drop waits for us, but may have passed this partition: later appends must check for it, too */
		if (log == LogState::alive)
			tail_put(install_id, partition_id, &tail);
		pushed_partitions_note(install_id, target->known.queue_id, partition_id, count, tail.created_at,
							   target->known.channel);
		result = Append::done;
	}
	unlock_after_append(partition_id, held);
	Assert(!holds_any_tail_lock());
	return result;
}

} // namespace queen
