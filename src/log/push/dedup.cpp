/*
 * dedup.cpp: queen.log_txns, and its rows of one key. See dedup.h; README.md of this folder says why it holds.
 *
 * Raises. Locks: LockClass::keys, briefly; a key's row, to the end of the transaction. A flush's waits end after
 * queen.flush_timeout. Runs in backends and workers.
 */
#include "log/push/dedup.h"

#include "log/push/dedup_memory.h"
#include "server/calls/uuids.h"
#include "server/settings.h"
#include "server/tables/relations.h"
#include "server/transactions/locks.h"

namespace queen
{

namespace
{

/* The values of a row of one key. They point into the arguments. */
struct KeyRow
{
	static constexpr bool nulls[txn_cols] = {false, false, false, false, true};
	Datum values[txn_cols];

	KeyRow(int64 partition_id, const core::Uuid *key_hash, const core::Uuid *message_id, TimestampTz pushed_at)
		: values{Int64GetDatum(partition_id), PointerGetDatum(key_hash), PointerGetDatum(message_id),
				 TimestampTzGetDatum(pushed_at), 0}
	{
	}
};

/* No summary is built while SQL inserts rows that it could miss: see queen_internal.loaded(). */
LOCKMODE
mode_of(DedupUse use)
{
	return use == DedupUse::read ? AccessShareLock : RowExclusiveLock;
}

KeyOwner
owner_of(TupleTableSlot *slot)
{
	return {uuid_from_datum(slot_datum(slot, txn_col_message_id)), slot_int8(slot, txn_col_pushed_at)};
}

/* A time in the future, after the clock was set back, is within the window, too. */
bool
within(const KeyPartition *partition, const KeyOwner &owner, TimestampTz now)
{
	return key_end(owner.pushed_at, partition->window) > now;
}

/* The newest version tends to be the last, and any version that is returned serves. */
bool
find_key(DedupTable *dedup, const KeyPartition *partition, const SoughtKey &key)
{
	return index_scan_first(&dedup->scan, {partition->id, &key.hash}, BackwardScanDirection);
}

bool
is_being_written(const IndexScan *scan)
{
	return TransactionIdIsValid(scan->dirty.xmin) || TransactionIdIsValid(scan->dirty.xmax);
}

[[noreturn]] void
raise_key_locked(const KeyPartition *partition)
{
	ereport(
		ERROR,
		(errcode(errcode_flush_timeout),
		 errmsg(
			 "a dedup_key of partition \"%s\" of queue \"%s\" is being pushed by a transaction that is still running",
			 name_to_cstring(partition->name), name_to_cstring(partition->queue)),
		 errdetail("Waited %d ms for it (queen.flush_timeout).", setting_flush_timeout), errhint("Try again.")));
}

/* Release the pages that the table's scan has pinned: they could be neither pruned nor vacuumed. */
void
rest_scan(DedupTable *dedup)
{
	MemoryContext caller = MemoryContextSwitchTo(dedup->scan.context);

	index_scan_close(&dedup->scan);
	index_scan_open_dirty(&dedup->scan, dedup->table, dedup->index);
	MemoryContextSwitchTo(caller);
}

enum class Takeover
{
	done,
	changed,
	waited,
};

/* Replace an owner that is older than its window. */
Takeover
take_over(DedupTable *dedup, KeyPartition *partition, const core::Uuid *key_hash, const KeyRow &row, TimestampTz now)
{
	IndexScan scan;
	Takeover result = Takeover::changed;

	rest_scan(dedup);
	index_scan_open(&scan, dedup->table, dedup->index);
	if (index_scan_first(&scan, {partition->id, key_hash}))
	{
		const KeyOwner owner = owner_of(scan.slot);
		ItemPointerData tid = scan.slot->tts_tid;

		if (!within(partition, owner, now))
		{
			/* the snapshot is registered: pruning cannot take this version away before it is locked */
			const TM_Result locked = lock_row(dedup->table, &tid, scan.snapshot, false);

			if (locked == TM_Ok)
			{
				table_writer_update(&dedup->writer, &tid, row.values, row.nulls);
				result = Takeover::done;
			}
			else if (locked == TM_WouldBlock || locked == TM_BeingModified)
			{
				dedup_unlock(partition);
				if (!within_flush_timeout([&] { (void) lock_row(dedup->table, &tid, scan.snapshot, true); }))
					raise_key_locked(partition);
				result = Takeover::waited;
			}
		}
	}
	index_scan_close(&scan);
	return result;
}

} // namespace

void
dedup_open(DedupTable *dedup, DedupUse use)
{
	dedup->table = open_table(Table::log_txns, mode_of(use));
	dedup->index = open_index(dedup->table, {txn_col_partition_id + 1, txn_col_key_hash + 1}, mode_of(use));
	dedup->use = use;
	if (use == DedupUse::read)
		index_scan_open(&dedup->scan, dedup->table, dedup->index);
	else
		index_scan_open_dirty(&dedup->scan, dedup->table, dedup->index);
	if (use == DedupUse::write)
		table_writer_open(&dedup->writer, dedup->table, txn_cols, true);
}

void
dedup_close(DedupTable *dedup)
{
	if (dedup->use == DedupUse::write)
		table_writer_close(&dedup->writer);
	index_scan_close(&dedup->scan);
	index_close(dedup->index, mode_of(dedup->use));
	table_close(dedup->table, NoLock);
}

void
dedup_lock(const DedupTable *dedup, KeyPartition *partition, LOCKMODE mode)
{
	const LOCKTAG tag = lock_tag(LockClass::keys, (uint64) partition->id);

	Assert(partition->locked == NoLock);
	/* after a restart, each push that waits here reads some of the runs in its turn, perhaps from a slow disk */
	if (dedup->use == DedupUse::inspect)
		lock_wait(tag, mode);
	else if (!lock_in_time(tag, mode))
		raise_key_locked(partition);
	partition->locked = mode;
}

bool
dedup_try_lock(KeyPartition *partition, LOCKMODE mode)
{
	Assert(partition->locked == NoLock);
	if (lock_try(lock_tag(LockClass::keys, (uint64) partition->id), mode))
		partition->locked = mode;
	return partition->locked != NoLock;
}

void
dedup_unlock(KeyPartition *partition)
{
	if (partition->locked != NoLock)
		lock_release(lock_tag(LockClass::keys, (uint64) partition->id), partition->locked);
	partition->locked = NoLock;
}

void
dedup_wait(KeyPartition *partition, IndexScan *scan)
{
	dedup_unlock(partition);
	if (!within_flush_timeout([&] { wait_for_row_owner(scan); }))
		raise_key_locked(partition);
}

void
dedup_consider(const KeyPartition *partition, SoughtKey *key, const KeyOwner &owner, TimestampTz now)
{
	if (!within(partition, owner, now) || (key->taken && key->owner.pushed_at >= owner.pushed_at))
		return;
	key->taken = true;
	key->owner = owner;
}

bool
dedup_find(DedupTable *dedup, KeyPartition *partition, std::span<SoughtKey> keys, TimestampTz now)
{
	for (SoughtKey &key : keys)
	{
		CHECK_FOR_INTERRUPTS();
		if (!find_key(dedup, partition, key))
			continue;
		if (dedup->use != DedupUse::read && is_being_written(&dedup->scan))
		{
			dedup_wait(partition, &dedup->scan);
			return false;
		}
		dedup_consider(partition, &key, owner_of(dedup->scan.slot), now);
	}
	return true;
}

bool
dedup_take(DedupTable *dedup, KeyPartition *partition, SoughtKey *key, TimestampTz now)
{
	const KeyRow row(partition->id, &key->hash, &key->message_id,
					 key->window_ms == 0 ? now : own_window_mark + now + key->window_ms * INT64CONST(1000));

	Assert((partition->window > 0 || key->window_ms > 0) && !key->taken);
	for (;;)
	{
		CHECK_FOR_INTERRUPTS();
		if (!find_key(dedup, partition, *key))
		{
			/*
			 * The unique index catches a concurrent insertion, and a moving row that the dirty scan missed. A plain
			 * insert would wait for that transaction without a limit, and then raise 23505.
			 */
			if (table_writer_insert_unless_exists(&dedup->writer, row.values, row.nulls))
				return true;
			continue;
		}
		if (is_being_written(&dedup->scan))
		{
			dedup_wait(partition, &dedup->scan);
			return false;
		}
		dedup_consider(partition, key, owner_of(dedup->scan.slot), now);
		if (key->taken)
			return true;

		const Takeover result = take_over(dedup, partition, &key->hash, row, now);

		if (result != Takeover::changed)
			return result == Takeover::done;
	}
}

bool
dedup_store(DedupTable *dedup, int64 partition_id, const core::Uuid &key_hash, const KeyOwner &owner)
{
	const KeyRow row(partition_id, &key_hash, &owner.message_id, owner.pushed_at);
	const LOCKTAG tag = lock_tag(LockClass::keys, (uint64) partition_id);
	bool stored;

	lock_wait(tag, ShareLock);
	key_memory_note_rows(partition_id, true);
	stored = table_writer_insert_unless_exists(&dedup->writer, row.values, row.nulls);
	if (!stored)
		(void) find_row(dedup->table, dedup->index, {partition_id, &key_hash}, [&](TupleTableSlot *slot) {
			ItemPointerData tid = slot->tts_tid;

			stored = key_end(owner_of(slot).pushed_at, 0) >= key_end(owner.pushed_at, 0) ||
					 table_writer_update_unless_locked(&dedup->writer, &tid, row.values, row.nulls);
		});
	lock_release(tag, ShareLock);
	CommandCounterIncrement();
	return stored;
}

void
raise_duplicate(const char *queue_name, const char *partition_name, const char *what, const KeyOwner *owner)
{
	ereport(ERROR, (errcode(ERRCODE_UNIQUE_VIOLATION),
					errmsg("duplicate message in partition \"%s\" of queue \"%s\"", partition_name, queue_name),
					owner->pushed_at == pushed_just_now
						? errdetail("%s: message %s was pushed with the same key before, in this transaction.", what,
									uuid_text(owner->message_id))
					: has_own_window(owner->pushed_at)
						? errdetail("%s: message %s was pushed with the same key, which is taken until %s.", what,
									uuid_text(owner->message_id), timestamptz_to_str(key_end(owner->pushed_at, 0)))
						: errdetail("%s: message %s was pushed with the same key at %s.", what,
									uuid_text(owner->message_id), timestamptz_to_str(owner->pushed_at)),
					errhint("With the queue's option dedup set to \"drop\" duplicates are dropped silently.")));
}

} // namespace queen
