/*
 * partition_walk.h: a queue's partitions in id order, or one of them, for calls that go over all of them.
 *
 * Raises. Takes no lock but the table's AccessShareLock. Works on a standby.
 */
#ifndef QUEEN_LOG_CATALOG_PARTITION_WALK_H
#define QUEEN_LOG_CATALOG_PARTITION_WALK_H

#include "log/catalog/partitions.h"

namespace queen
{

inline constexpr int partition_walk_page_size = 64;

struct PartitionWalk
{
	PartitionTable partitions;
	Snapshot snapshot;
	int64 log_id;
	int64 next; /* what is left to read: [next, last] */
	int64 last;
	int count; /* number of rows in the current page */
	int at;
	PartitionRow rows[partition_walk_page_size];
	MemoryContext page; /* holds the names in rows */
};

/* Walk the partitions that a snapshot, registered or dirty, sees, from an id on. */
void partition_walk_open(PartitionWalk *walk, int64 log_id, int64 first, Snapshot snapshot);

/* Walk only the named partition. Raises 42704, naming `queue`, if the latest snapshot does not see it. */
void partition_walk_open_one(PartitionWalk *walk, int64 log_id, Name partition, const char *queue, Snapshot snapshot);

/* Returns the next partition, valid until the next call, or null at the end. */
const PartitionRow *partition_walk_next(PartitionWalk *walk);

void partition_walk_close(PartitionWalk *walk);

} // namespace queen

#endif
