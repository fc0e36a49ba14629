/*
 * dedup.cpp: rows of queen.log_txns. See dedup.h; README.md of this folder says why it holds.
 *
 * Raises. Locks: dedup_take holds the key's row to the end of the transaction, and waits for another transaction that
 * does, at most queen.flush_timeout. dedup_find takes none. Runs in backends.
 */
#include "log/push/dedup.h"

#include "core/key_hash.h"
#include "log/catalog/partitions.h"
#include "queue/queues.h"
#include "server/relations.h"
#include "server/settings.h"
#include "server/timed_wait.h"
#include "server/uuids.h"

namespace queen
{

namespace
{

KeyOwner
owner_of(TupleTableSlot *slot)
{
	return {uuid_from_datum(slot_datum(slot, txn_col_message_id)), slot_int8(slot, txn_col_pushed_at)};
}

/* A time in the future, after the clock was set back, is within the window, too. */
bool
within(const KeyOwner *owner, int64 window)
{
	return owner->pushed_at > GetCurrentTimestamp() - window;
}

/* The key_hash under which a transaction records a message's death. Those of one message are adjacent in the index. */
core::Uuid
death_key(const core::Uuid *message_id, TransactionId xid)
{
	core::Uuid key = core::key_hash({message_id->bytes, UUID_LEN});

	memcpy(key.bytes + UUID_LEN - sizeof(xid), &xid, sizeof(xid));
	return key;
}

/* Has the key's message died? See dedup_end. Needs a scan with the latest snapshot, and overwrites its slot. */
bool
has_died(IndexScan *scan, int64 partition_id, const KeyOwner *owner)
{
	const core::Uuid first = death_key(&owner->message_id, InvalidTransactionId);
	const core::Uuid last = death_key(&owner->message_id, MaxTransactionId);

	return index_scan_first(scan, {partition_id, {key_from, &first}, {key_up_to, &last}});
}

[[noreturn]] void
raise_key_locked(const char *queue_name, const char *partition_name)
{
	ereport(
		ERROR,
		(errcode(errcode_flush_timeout),
		 errmsg(
			 "a dedup_key of partition \"%s\" of queue \"%s\" is being pushed by a transaction that is still running",
			 partition_name, queue_name),
		 errdetail("Waited %d ms for it (queen.flush_timeout).", setting_flush_timeout), errhint("Try again.")));
	pg_unreachable();
}

/* Replace an owner that is older than the window, or has died. Returns false if its row has changed meanwhile. */
bool
take_over(DedupTable *dedup, int64 partition_id, const core::Uuid *key_hash, int64 window, const Datum *values,
		  const bool *nulls, const char *queue_name, const char *partition_name)
{
	IndexScan scan;
	bool done = false;

	index_scan_open(&scan, dedup->table, dedup->index);
	if (index_scan_first(&scan, {partition_id, key_hash}))
	{
		KeyOwner owner = owner_of(scan.slot);
		ItemPointerData tid = scan.slot->tts_tid;

		if (!within(&owner, window) || has_died(&scan, partition_id, &owner))
		{
			/* the snapshot is registered: pruning cannot take this version away before it is locked */
			if (!within_flush_timeout([&] { done = lock_row(dedup->table, &tid, scan.snapshot, true) == TM_Ok; }))
				raise_key_locked(queue_name, partition_name);
			if (done)
				table_writer_update(&dedup->writer, &tid, values, nulls);
		}
	}
	index_scan_close(&scan);
	return done;
}

/* The state of a key in a dirty snapshot. */
enum class DedupKeyState
{
	free,	 /* nobody has it */
	running, /* we have waited for a transaction to end: check again */
	expired,
	taken, /* but its message may have died */
};

DedupKeyState
look(DedupTable *dedup, int64 partition_id, const core::Uuid *key_hash, int64 window, const char *queue_name,
	 const char *partition_name, KeyOwner *owner)
{
	IndexScan scan;
	DedupKeyState result = DedupKeyState::free;

	index_scan_open_dirty(&scan, dedup->table, dedup->index);
	/* the newest version tends to be the last, and any version that is returned serves */
	if (index_scan_first(&scan, {partition_id, key_hash}, BackwardScanDirection))
	{
		*owner = owner_of(scan.slot);
		if (TransactionIdIsValid(scan.dirty.xmin) || TransactionIdIsValid(scan.dirty.xmax))
		{
			if (!within_flush_timeout([&] { wait_for_row_owner(&scan); }))
				raise_key_locked(queue_name, partition_name);
			result = DedupKeyState::running;
		}
		else
			result = within(owner, window) ? DedupKeyState::taken : DedupKeyState::expired;
	}
	index_scan_close(&scan);
	return result;
}

} // namespace

void
dedup_open(DedupTable *dedup)
{
	dedup->table = open_table(Table::log_txns, RowExclusiveLock);
	dedup->index = open_index(dedup->table, {txn_col_partition_id + 1, txn_col_key_hash + 1}, RowExclusiveLock);
	table_writer_open(&dedup->writer, dedup->table, txn_cols, true);
}

void
dedup_close(DedupTable *dedup)
{
	table_writer_close(&dedup->writer);
	index_close(dedup->index, RowExclusiveLock);
	table_close(dedup->table, NoLock);
}

static bool
owner_has_died(DedupTable *dedup, int64 partition_id, const KeyOwner *owner)
{
	IndexScan scan;
	bool died;

	index_scan_open(&scan, dedup->table, dedup->index);
	died = has_died(&scan, partition_id, owner);
	index_scan_close(&scan);
	return died;
}

bool
dedup_take(DedupTable *dedup, int64 partition_id, const core::Uuid *key_hash, const core::Uuid *message_id,
		   int64 window, const char *queue_name, const char *partition_name, KeyOwner *owner)
{
	const bool nulls[txn_cols] = {};
	Datum values[txn_cols];

	Assert(window > 0);
	values[txn_col_partition_id] = Int64GetDatum(partition_id);
	values[txn_col_key_hash] = uuid_to_datum(*key_hash);
	values[txn_col_message_id] = uuid_to_datum(*message_id);
	for (;;)
	{
		CHECK_FOR_INTERRUPTS();
		values[txn_col_pushed_at] = TimestampTzGetDatum(GetCurrentTimestamp());
		switch (look(dedup, partition_id, key_hash, window, queue_name, partition_name, owner))
		{
			case DedupKeyState::taken:
				if (!owner_has_died(dedup, partition_id, owner))
					return false;
				[[fallthrough]];
			case DedupKeyState::expired:
				if (take_over(dedup, partition_id, key_hash, window, values, nulls, queue_name, partition_name))
					return true;
				break;
			case DedupKeyState::running:
				break;
			case DedupKeyState::free:
				/*
				 * The unique index catches a concurrent insertion, and a moving row that the dirty scan missed. A plain
				 * insert would wait for that transaction without a limit, and then raise 23505.
				 */
				if (table_writer_insert_unless_exists(&dedup->writer, values, nulls))
					return true;
				break;
		}
	}
}

void
dedup_end(int64 partition_id, const core::Uuid *message_id)
{
	const bool nulls[txn_cols] = {};
	Datum values[txn_cols];
	DedupTable dedup;
	IndexScan scan;
	bool has_keys;

	dedup_open(&dedup);
	index_scan_open(&scan, dedup.table, dedup.index);
	/* backwards, or a key that recurs would be met in all its old versions */
	has_keys = index_scan_first(&scan, {partition_id}, BackwardScanDirection);
	index_scan_close(&scan);
	if (has_keys)
	{
		values[txn_col_partition_id] = Int64GetDatum(partition_id);
		values[txn_col_key_hash] = uuid_to_datum(death_key(message_id, GetTopTransactionId()));
		values[txn_col_message_id] = uuid_to_datum(*message_id);
		values[txn_col_pushed_at] = TimestampTzGetDatum(GetCurrentTimestamp());
		(void) table_writer_insert_unless_exists(&dedup.writer, values, nulls);
		CommandCounterIncrement();
	}
	dedup_close(&dedup);
}

void
dedup_reader_open(DedupReader *reader, const pg_uuid_t *tenant, Name queue, Name partition)
{
	QueueTable queues;
	PartitionTable partitions;
	QueueRow queue_row;
	PartitionRow partition_row;

	queue_row.options = {};
	queue_table_open(&queues, AccessShareLock);
	partition_table_open(&partitions, AccessShareLock);
	reader->open = queue_find(&queues, tenant, queue, &queue_row) &&
				   partition_find(&partitions, queue_row.log_id, partition, &partition_row);
	partition_table_close(&partitions);
	queue_table_close(&queues);
	reader->window = queue_row.options.dedup_window;
	reader->is_error = queue_row.options.dedup == OnDuplicate::error;
	if (reader->open)
	{
		reader->partition_id = partition_row.partition_id;
		index_scan_open(&reader->scan, Table::log_txns, {txn_col_partition_id + 1, txn_col_key_hash + 1},
						AccessShareLock);
	}
}

void
dedup_reader_close(DedupReader *reader)
{
	if (reader->open)
		index_scan_close(&reader->scan);
}

bool
dedup_find(DedupReader *reader, const core::Uuid *key_hash, KeyOwner *owner)
{
	if (!reader->open || !index_scan_first(&reader->scan, {reader->partition_id, key_hash}))
		return false;
	*owner = owner_of(reader->scan.slot);
	return within(owner, reader->window) && !has_died(&reader->scan, reader->partition_id, owner);
}

void
raise_duplicate(const char *queue_name, const char *partition_name, const char *what, const KeyOwner *owner)
{
	ereport(ERROR, (errcode(ERRCODE_UNIQUE_VIOLATION),
					errmsg("duplicate message in partition \"%s\" of queue \"%s\"", partition_name, queue_name),
					owner->pushed_at == pushed_just_now
						? errdetail("%s: message %s was pushed with the same key before, in this transaction.", what,
									uuid_text(owner->message_id))
						: errdetail("%s: message %s was pushed with the same key at %s.", what,
									uuid_text(owner->message_id), timestamptz_to_str(owner->pushed_at)),
					errhint("With the queue's option dedup set to \"drop\" duplicates are dropped silently.")));
	pg_unreachable();
}

} // namespace queen
