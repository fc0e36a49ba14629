/*
 * era_table.h: frequently updated rows that stay fast to find while an old snapshot is held.
 *
 * An identity table (insert-only, with the true primary key) says that an object exists. A state table holds its state,
 * under a key that ends in an era, which advances every era_length updates. See era_table.README.md.
 *
 * All functions raise. Locks, to the end of the transaction: a new identity's key, and the state row (era_lock).
 */
#ifndef QUEEN_SERVER_TABLES_ERA_TABLE_H
#define QUEEN_SERVER_TABLES_ERA_TABLE_H

#include "server/function_ref.h"
#include "server/pg.h"
#include "server/tables/relations.h"
#include "server/tables/table_access.h"

namespace queen
{

inline constexpr int era_max_keys = 3;
inline constexpr int era_max_columns = 20;
inline constexpr int64 era_length = 16;

/*
 * A pair of tables. The identity's columns are the keys (bigint) and created_at; the state's are the keys, era, changes
 * (bigint both), then what the user keeps.
 */
struct EraTable
{
	Table identity;
	Table state;
	int nkeys;
	int columns; /* of the state table */
};

struct EraHandle
{
	const EraTable *def;
	LOCKMODE mode;
	Relation state;
	Relation state_index;
	IndexScan scan; /* of the state, with the snapshot of the last seek */
	TableWriter writer;
	TableWriter identity_writer;
	bool scan_open;
	bool writer_open;
	bool identity_writer_open;
	int64 keys[era_max_keys];
	ItemPointerData tid;
	/* the row that was sought; by-reference values point into the scan's slot until the next seek */
	Datum values[era_max_columns];
	bool nulls[era_max_columns];
};

enum class EraSeek
{
	found,	 /* values, nulls and tid are the newest version that the snapshot sees */
	running, /* a running transaction is creating it */
	stale,	 /* it was created after the snapshot: take a newer one and seek again */
	absent,
};

enum class EraLock
{
	ok,		 /* the version that was sought is the newest, and ours until the transaction ends */
	changed, /* it is not: seek again with a newer snapshot */
	locked,	 /* another transaction holds it (only without wait) */
};

/* Open the state with RowExclusiveLock. The identities, which few calls need, are locked likewise when they are used. */
void era_open(EraHandle *handle, const EraTable *def);

/* The same with AccessShareLock, for era_seek alone: also on a standby. */
void era_open_to_read(EraHandle *handle, const EraTable *def);
void era_close(EraHandle *handle);

/* Open a scan of the identities, with a dirty snapshot or else the latest. */
void era_identity_scan_open(IndexScan *scan, const EraHandle *handle, bool dirty);

/*
 * Find the newest state with a *latest* snapshot. Keep that registered until era_release_snapshot, so that pruning
 * cannot remove the version.
 */
EraSeek era_seek(EraHandle *handle, std::initializer_list<int64> keys, Snapshot snapshot);

/* End the last seek's scan, so that its snapshot can be unregistered. Invalidates handle->values. */
void era_release_snapshot(EraHandle *handle);

/* Lock what era_seek found. Inspect it first, because a needless lock blocks the row's owner. */
EraLock era_lock(EraHandle *handle, bool wait);

/* Write handle->values and nulls over the locked row; moves the era when it is due. */
void era_update(EraHandle *handle);

/*
 * Insert the identity after a seek returned absent. Returns false if another transaction was first. Otherwise the
 * caller must call era_insert_state in this transaction.
 */
bool era_create(EraHandle *handle);

/* After running or stale: wait for the transaction that creates or deletes the identity. Sets no timeout. */
void era_wait_for_creator(EraHandle *handle);

/*
 * Call fn with each object's state as the snapshot sees it. Scans the state table, or seeks each identity if the table
 * is mostly dead rows that an old snapshot keeps. Works on a read-only handle, and overwrites its last seek.
 */
void era_each(EraHandle *handle, Snapshot snapshot, FunctionRef<void(const Datum *values, const bool *nulls)> fn);

/*
 * Call fn for the committed version of an object's state, and for those of running transactions. Returns false if the
 * latest snapshot sees no state. Versions written during the call may be missed.
 */
bool era_each_version(EraHandle *handle, std::initializer_list<int64> keys, FunctionRef<void(TupleTableSlot *slot)> fn);

/*
 * Delete the locked state and its identity, if any. The caller must ensure that the object cannot be created again: its
 * creation and deletion must never overlap.
 */
void era_delete(EraHandle *handle);

/*
 * Repair an identity without a state by deleting it, after seeks with newer snapshots still return stale. Returns false
 * at once if another transaction has locked or deleted it.
 */
bool era_forget_identity(EraHandle *handle);

/* After era_create, insert handle->values and nulls as the first state. Fills in keys, era and changes. */
void era_insert_state(EraHandle *handle);

} // namespace queen

#endif
