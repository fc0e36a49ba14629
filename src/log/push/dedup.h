/*
 * dedup.h: queen.log_txns, which holds the dedup_keys of log queues, and its rows of one key each. dedup_runs.h has
 * the rows of many keys. All functions raise.
 */
#ifndef QUEEN_LOG_PUSH_DEDUP_H
#define QUEEN_LOG_PUSH_DEDUP_H

#include "core/bytes.h"
#include "core/key_run.h"
#include "server/calls/errors.h"
#include "server/pg.h"
#include "server/tables/table_access.h"

namespace queen
{

/* Columns of queen.log_txns, from 0. */
enum TxnColumn : int
{
	txn_col_partition_id,
	txn_col_key_hash,
	txn_col_message_id,
	txn_col_pushed_at,
	txn_col_blob,
	txn_cols,
};

/* The push that a key stands for. */
struct KeyOwner
{
	core::Uuid message_id;
	TimestampTz pushed_at; /* or, for a key with a window of its own, own_window_mark plus that window's end */
};

/* Such an end stands in the place of the push's time, so that dumps, exports and moves carry it like any key. */
inline constexpr int64 own_window_mark = USECS_PER_DAY * 365 * 5000;

inline bool
has_own_window(TimestampTz pushed_at)
{
	return pushed_at > own_window_mark;
}

/* When the key stops rejecting duplicates, in a queue with this window. */
inline TimestampTz
key_end(TimestampTz pushed_at, int64 window)
{
	return has_own_window(pushed_at) ? pushed_at - own_window_mark : pushed_at + window;
}

/* A key that a push or a flush asks for. */
struct SoughtKey : core::RunKey
{
	uint64 number; /* the caller's, like group */
	int group;
	uint32 window_ms; /* its own; 0: the queue's */
	bool taken;		  /* by another message, which is the owner */
	KeyOwner owner;
};

/* The order in which keys are taken. */
inline bool
hash_precedes(const core::Uuid &a, const core::Uuid &b)
{
	const auto high_a = core::load_be<uint64>(a.bytes);
	const auto high_b = core::load_be<uint64>(b.bytes);

	return high_a != high_b ? high_a < high_b : memcmp(a.bytes, b.bytes, UUID_LEN) < 0;
}

struct KeyPartition
{
	int64 id;
	int64 log_id;
	int64 window; /* the queue's, in microseconds */
	Name queue;	  /* the names are for errors */
	Name name;
	LOCKMODE locked;
};

enum class DedupUse
{
	read,	 /* what is committed */
	inspect, /* also what running transactions have written */
	write,	 /* the same, and change it */
};

struct DedupTable
{
	Relation table;
	Relation index;
	DedupUse use;
	IndexScan scan; /* with the latest snapshot as of dedup_open, or a dirty one */
	TableWriter writer;
};

void dedup_open(DedupTable *dedup, DedupUse use);
void dedup_close(DedupTable *dedup);

/*
 * Lock a partition's keys: with ShareLock to write rows of one key, with ExclusiveLock to write or summarize runs. The
 * holder must not wait for a transaction. A flush raises QN002 after queen.flush_timeout; other waits are the
 * statement's, and end with its timeouts.
 */
void dedup_lock(const DedupTable *dedup, KeyPartition *partition, LOCKMODE mode);
bool dedup_try_lock(KeyPartition *partition, LOCKMODE mode);
void dedup_unlock(KeyPartition *partition);

/* Unlock the keys, and wait for the transaction that is writing the current row of a dirty scan (QN002). */
void dedup_wait(KeyPartition *partition, IndexScan *scan);

/* Make this the key's owner if it is within its window, and is the newest so far. */
void dedup_consider(const KeyPartition *partition, SoughtKey *key, const KeyOwner &owner, TimestampTz now);

/* Look for the keys in rows of one key. Returns false after dedup_wait, which DedupUse::read never needs. */
bool dedup_find(DedupTable *dedup, KeyPartition *partition, std::span<SoughtKey> keys, TimestampTz now);

/*
 * Write a row for a key, or find its owner in one. Returns false if it has unlocked the keys to wait for a transaction.
 * Reads the latest rows, so it works at every isolation level.
 */
bool dedup_take(DedupTable *dedup, KeyPartition *partition, SoughtKey *key, TimestampTz now);

/*
 * Write a row for a key, unless it has a newer one. Waits for the shared lock of the keys, unless the caller has it.
 * Returns false at once if a running transaction has the row.
 */
bool dedup_store(DedupTable *dedup, int64 partition_id, const core::Uuid &key_hash, const KeyOwner &owner);

/*
 * Delete keys older than their window from a bounded range of blocks, starting at *next, which is advanced.
 * Returns false at the end of the table. Never waits. Defined in src/upkeep.
 */
bool dedup_expire_step(BlockNumber *next);

/* pushed_at of an owner in the same transaction */
inline constexpr TimestampTz pushed_just_now = DT_NOEND;

/* Raise 23505. what names the duplicate, for example: dedup_key "a" */
[[noreturn]] void raise_duplicate(const char *queue_name, const char *partition_name, const char *what,
								  const KeyOwner *owner);

} // namespace queen

#endif
