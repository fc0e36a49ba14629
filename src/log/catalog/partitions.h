/*
 * partitions.h: rows of queen.log_partitions.
 */
#ifndef QUEEN_LOG_CATALOG_PARTITIONS_H
#define QUEEN_LOG_CATALOG_PARTITIONS_H

#include "server/calls/errors.h"
#include "server/function_ref.h"
#include "server/pg.h"
#include "server/tables/table_access.h"

namespace queen
{

struct PartitionTable
{
	Relation table;
	Relation by_name; /* (log_id, name) */
	Relation by_log;  /* (log_id, partition_id) */
	Relation by_id;
	LOCKMODE mode;
};

struct PartitionRow
{
	int64 partition_id;
	char *name; /* palloc'ed */
	TimestampTz created_at;
	int64 log_id;
	bool own; /* this transaction wrote it, and may still be rolled back */
};

void partition_table_open(PartitionTable *partitions, LOCKMODE mode);
void partition_table_close(PartitionTable *partitions);

/* Open it for partition_find_by_id alone, which saves the locks of two indexes. */
void partition_table_open_by_id(PartitionTable *partitions, LOCKMODE mode);

/* Find with the latest snapshot; false when there is none. */
bool partition_find(PartitionTable *partitions, int64 log_id, Name name, PartitionRow *row);
bool partition_find_by_id(PartitionTable *partitions, int64 partition_id, PartitionRow *row);

/* Find or create a partition, waiting like queue_ensure. Returns whether this call created it. */
bool partition_ensure(PartitionTable *partitions, const pg_uuid_t *tenant, int64 log_id, Name name, PartitionRow *row);

/* Finds or creates many partitions, with one search of the index for each. */
struct PartitionMaker
{
	Relation table;
	Relation by_name;
	IndexScan probe; /* dirty */
	TableWriter writer;
	bool writer_open;
	int created_in_a_row;
};

enum class PartitionOrigin
{
	committed,
	own,	 /* this transaction created it earlier */
	created, /* just now */
	absent,
};

void partition_maker_open(PartitionMaker *maker);

/* Like partition_ensure, or like partition_find if tenant is null. */
PartitionOrigin partition_maker_ensure(PartitionMaker *maker, const pg_uuid_t *tenant, int64 log_id, Name name,
									   int64 *partition_id);

/* Makes the new rows visible to this transaction. */
void partition_maker_close(PartitionMaker *maker);

/*
 * Walk a log's partitions in id order: up to count rows with first <= partition_id <= last into rows, with the
 * snapshot given (registered, or dirty). Returns how many there are.
 */
int partition_page(PartitionTable *partitions, int64 log_id, int64 first, int64 last, Snapshot snapshot,
				   PartitionRow *rows, int count);

/* Like partition_page, but reads only ids, from the index. They may be of rows that are dead or not committed. */
int partition_page_of_ids(PartitionTable *partitions, int64 log_id, int64 first, int64 last, Snapshot snapshot,
						  PartitionRow *rows, int count);

/*
 * Walk a log's partitions in name order: call visit for those whose names begin with prefix and, unless it is null,
 * follow `after`, until it returns false.
 */
void partitions_by_name(PartitionTable *partitions, int64 log_id, const char *prefix, const char *after,
						Snapshot snapshot, FunctionRef<bool(const PartitionRow *row)> visit);

/* The log of a row that a scan has found. */
int64 partition_log_of_slot(TupleTableSlot *slot);

/* Least and greatest partition id of a log that the snapshot sees; false when it has none. */
bool partition_id_range(PartitionTable *partitions, int64 log_id, Snapshot snapshot, int64 *least, int64 *greatest);

/* Delete a partition's row and invalidate cached names. The caller holds the partition's lock. */
void partition_delete(int64 partition_id);

} // namespace queen

#endif
