/*
 * rewrites.h: reading beside pg_repack, TRUNCATE and ALTER TABLE. They give a table a new file, of whose rows an earlier
 * snapshot sees none, or only some. So a reader locks its tables before it takes a snapshot, or checks the one it has.
 *
 * All functions raise, and work on a standby. They lock the tables for reading, to the end of the transaction.
 */
#ifndef QUEEN_SERVER_TABLES_REWRITES_H
#define QUEEN_SERVER_TABLES_REWRITES_H

#include "server/tables/relations.h"

namespace queen
{

void lock_tables(std::initializer_list<Table> tables);

/* The latest snapshot after lock_tables, registered. */
Snapshot register_snapshot_for(std::initializer_list<Table> tables);

/* The name of a table that has got a new file since the snapshot, or null. VACUUM FULL looks like the others. */
const char *find_rewritten(std::span<const Table> tables, Snapshot snapshot);

/*
 * The same for a table that has got a new index. One that is built concurrently lacks rows of earlier snapshots; the
 * build waits for those to end, but not on standbys.
 */
const char *find_reindexed(std::span<const Table> tables, Snapshot snapshot);

/* 40001 */
[[noreturn]] void raise_rewritten(const char *table);

} // namespace queen

#endif
