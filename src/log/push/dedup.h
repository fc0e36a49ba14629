/*
 * dedup.h: rows of queen.log_txns, which hold the last message pushed with each dedup_key.
 */
#ifndef QUEEN_LOG_PUSH_DEDUP_H
#define QUEEN_LOG_PUSH_DEDUP_H

#include "core/types.h"
#include "server/errors.h"
#include "server/pg.h"
#include "server/table_access.h"

namespace queen
{

/* Columns of queen.log_txns, from 0. */
enum TxnColumn : int
{
	txn_col_partition_id,
	txn_col_key_hash,
	txn_col_message_id,
	txn_col_pushed_at,
	txn_cols,
};

/* The push that a key stands for. */
struct KeyOwner
{
	core::Uuid message_id;
	TimestampTz pushed_at;
};

struct DedupTable
{
	Relation table;
	Relation index;
	TableWriter writer;
};

/* Open for dedup_take. */
void dedup_open(DedupTable *dedup);
void dedup_close(DedupTable *dedup);

/*
 * Take a key for a message, until this transaction ends and then for the window (microseconds, positive). Returns false
 * and sets *owner if another message holds it. Waits for a running transaction that holds it; the names are for that
 * error (QN002). Reads the latest rows, so it works at every isolation level.
 */
bool dedup_take(DedupTable *dedup, int64 partition_id, const core::Uuid *key_hash, const core::Uuid *message_id,
				int64 window, const char *queue_name, const char *partition_name, KeyOwner *owner);

/*
 * Free the dedup_key of a dead message, as of this transaction's commit. The key is not known, so this records the
 * death under a hash of the message's id, in a row that expires like a key. Writes nothing in a partition without keys.
 * Never waits: each transaction writes its own row, since another one that buries the same message may roll back.
 */
void dedup_end(int64 partition_id, const core::Uuid *message_id);

/* Lets a push check the keys that its commit will take. Takes no key and never waits for one. */
struct DedupReader
{
	int64 window;  /* of the queue, or what a new one will have */
	bool is_error; /* the queue rejects duplicates with an error */
	bool open;	   /* there is a partition, so there may be keys */
	int64 partition_id;
	IndexScan scan;
};

void dedup_reader_open(DedupReader *reader, const pg_uuid_t *tenant, Name queue, Name partition);
void dedup_reader_close(DedupReader *reader);

/* Has a committed push taken the key, within the window, and has its message not died? */
bool dedup_find(DedupReader *reader, const core::Uuid *key_hash, KeyOwner *owner);

/*
 * Delete keys older than their queue's window from a bounded range of blocks, starting at *next, which is advanced.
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
