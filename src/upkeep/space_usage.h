/*
 * space_usage.h: how much of a table's files is in use, by a sample of their pages. Raises, but waits for no lock.
 */
#ifndef QUEEN_UPKEEP_SPACE_USAGE_H
#define QUEEN_UPKEEP_SPACE_USAGE_H

#include "server/memory/containers.h"
#include "server/tables/disk_reserve.h"

namespace queen
{

/* A heap or an index. Sizes are in bytes. */
struct FileUsage
{
	Oid id;
	const char *name; /* qualified and quoted */
	int64 size;
	int64 used;		/* by rows that some snapshot may see */
	int64 held;		/* the part of that which is deleted */
	int64 row_size; /* 0: unknown */
	bool is_sparse; /* so little is used that it should shrink */

	int64
	waste() const
	{
		return is_sparse ? size - used : 0;
	}
};

struct TableUsage
{
	DiskSpace disk;
	FileUsage heap;
	FileUsage toast;					/* zeros if there is none */
	LocalArray<FileUsage> indexes;		/* of both */
	LocalArray<const char *> leftovers; /* invalid indexes of a REINDEX CONCURRENTLY */
	int64 size;
	int64 waste;
	bool has_autovacuum;

	/* from the statistics, with TOAST */
	int64 live_rows;
	int64 dead_rows;
	int64 vacuums;
	int64 rows_written;
	int64 chunks_written;

	bool
	has_sparse_heap() const
	{
		return heap.is_sparse || toast.is_sparse;
	}

	bool is_bloated() const;

	/* Far more than it takes to start autovacuum. */
	bool has_many_dead_rows() const;
};

/* False if the table was just dropped, or is locked exclusively. Not for standbys. */
bool table_usage(Table table, TableUsage *usage);

/* Null if the relation is locked or gone. Close it with AccessShareLock. */
Relation try_open_to_measure(Oid id);

/* Qualified and quoted. */
const char *relation_name(Oid id);

/* Commands that rewrite a locked table of ours. Unlike VACUUM FULL, they can run in a transaction. */
const char *cluster_commands(Oid table);

} // namespace queen

#endif
