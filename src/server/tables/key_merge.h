/*
 * key_merge.h: looking up many keys of an index in order, with one scan of their range instead of a descent for each.
 *
 * The index begins with one or two bigint columns. Entries between the keys are passed without reading the table. Where
 * there are too many of those, the keys are sought one by one, so a merge is never much slower than that.
 *
 * Raises. A merge keeps pages pinned, so close it before any wait.
 */
#ifndef QUEEN_SERVER_TABLES_KEY_MERGE_H
#define QUEEN_SERVER_TABLES_KEY_MERGE_H

#include "server/tables/index_scan.h"

namespace queen
{

struct KeyMerge
{
	IndexScan scan; /* its slot has the row that was found */
	ScanDirection direction;
	int64 last_key;
	bool has_second;

	/* what is sought */
	int64 key;
	int64 low;
	int64 high;

	bool in_range; /* the scan is of the range, not of one key */
	bool has_entry;
	int64 entry[2];
	int direct_left; /* seeks that descend before the range is tried again */
	int direct_run;
};

/* Keys will be sought in this direction, up to last_key. The snapshot is registered, or null for a dirty one. */
void key_merge_open(KeyMerge *merge, Relation table, Relation index, Snapshot snapshot, ScanDirection direction,
					int64 last_key);

/* Fetch the key's first row whose second column is in [low, high]. These must lie beyond those of the last seek. */
bool key_merge_seek(KeyMerge *merge, int64 key, int64 low = PG_INT64_MIN, int64 high = PG_INT64_MAX);

/* After a row was found, fetch the next of the same seek. */
bool key_merge_next(KeyMerge *merge);

void key_merge_close(KeyMerge *merge);

} // namespace queen

#endif
