/*
 * relations.h: the extension's tables, their indexes and sequences.
 *
 * Tables are found by name in schema queen, and their OIDs are cached until a relcache invalidation. So are those of
 * indexes, so REINDEX CONCURRENTLY never leaves a stale one. Table locks last to the end of the transaction.
 * Functions that need the tables raise 42P01 if they are missing, and 55000 if they are those of another version.
 */
#ifndef QUEEN_SERVER_TABLES_RELATIONS_H
#define QUEEN_SERVER_TABLES_RELATIONS_H

#include "server/pg.h"

namespace queen
{

enum class Table : int
{
	queues,
	log_partitions,
	log_starts,
	log_dropped,
	log_segments,
	log_txns,
	log_groups,
	log_retired_groups,
	log_consumers,
	log_cursors,
	dead_letters,
	log_timers,
	log_timer_rules,
	messages,
	queue_priority_shards,
	queue_priority_state_shard,
	job_keys,
	recent_deliveries,
	finished_jobs,
	job_attempts,
	key_limits,
	handlers,
	job_steps,
	job_links,
	job_news,
	results,
	cron_runs,
	history,
	dismissals,
	count,
};

enum class Sequence : int
{
	queue_ids,
	partition_ids,
	group_ids,
	dead_ids,
	dropped_ids,
	message_orders,
	count,
};

/* Called once by _PG_init. */
void relations_init();

/* Open and lock a table. Close it with table_close(rel, NoLock). */
Relation open_table(Table table, LOCKMODE mode);

/* Takes no lock. */
Oid table_oid(Table table);

/* Did the last open_table of this table lock it for writing? Never raises. */
bool table_is_open_to_write(Relation rel);

/* Do the tables exist, with the columns that this library expects? */
bool tables_are_served();

bool is_table(Relation rel, Table table);

/* Have users added triggers, foreign keys, checks or columns to one of our tables? Cached. */
bool table_is_altered(Relation rel);

/* The columns that users have added to our tables, as "table.column, ...", or null if there are none. */
char *added_columns();

/* Does a trigger, or a unique or check constraint (not a primary key), belong to the extension? */
bool is_own_trigger(Relation rel, const Trigger *trigger);
bool is_own_constraint(const char *name);

/*
 * Block DROP EXTENSION until the transaction ends. This locks the object that DROP EXTENSION locks first (see
 * admin/statements.cpp), so it waits before it holds anything that this transaction needs.
 */
void lock_extension();

/*
 * The same without waiting, for background workers. Returns busy while a DROP EXTENSION runs or waits, or the
 * library does not serve this version, and missing if the extension is not installed.
 * Raises if it is installed but has lost its tables.
 */
enum class ExtensionLock
{
	locked,
	busy,
	missing,
};
ExtensionLock try_lock_extension();

/* Does another session wait for a lock that this transaction's calls hold on our tables or sequences? */
bool tables_are_awaited();

/* Lock the tables and sequences that a flush of pushes needs. Returns own_install_id(). */
Oid lock_for_push();

/* Call when a transaction or savepoint has ended, which may have released those locks. Never raises. */
void forget_push_locks();

/*
 * A counter that increases when cached queues and partitions may be stale. Never raises. Invalidations from other
 * sessions arrive with each new relation lock, and with AcceptInvalidationMessages.
 */
uint64 names_generation();

/* A counter that increases when any relation is invalidated. Never raises. */
uint64 relations_generation();

/* Call after changing a queue's row or deleting a queue or partition. Other sessions are invalidated at commit. */
void invalidate_names();

/* Are the tables still those of 1.4, whose library the DBA may go back to? */
bool tables_await_update();

/* An OID that identifies this installation's tables. It changes if the extension is dropped and created again. */
Oid own_install_id();

/*
 * Has this transaction dropped, and perhaps recreated, the tables that lock_for_push locked? No other can have. Raises
 * if they are missing for another reason.
 */
bool install_was_dropped(Oid install_id);

/*
 * Open the btree whose key is exactly these columns, ascending, in the columns' collations, without a predicate; unique
 * unless said otherwise. XX000 when there is none.
 *
 * Close it with index_close(rel, mode), which frees a fast-path slot. The table's lock keeps it from being dropped.
 */
Relation open_index(Relation table, std::initializer_list<AttrNumber> key, LOCKMODE mode, bool unique = true);

/* "column = value", of type text, AND each "column IS [NOT] NULL", in this order. Column 0 leaves a condition out. */
struct IndexPredicate
{
	struct Test
	{
		AttrNumber column;
		NullTestType type;

		bool operator==(const Test &) const = default;
	};

	AttrNumber column;
	const char *value; /* a literal */
	Test tests[2];

	bool operator==(const IndexPredicate &) const = default;
};

/* The same for a partial index, which need not be unique. */
Relation open_partial_index(Relation table, std::initializer_list<AttrNumber> key, const IndexPredicate &predicate,
							LOCKMODE mode);

/* The next id of a sequence; raises 2200H when it is used up. */
int64 next_id(Sequence sequence);

/* Does logical replication write any of them? */
bool tables_are_subscribed();

} // namespace queen

#endif
