/*
 * shard_rows.h: rows of queen.queue_priority_state_shard, an era table with the counts of each shard.
 *
 * All of these raise. Locks: the changed rows, until the transaction ends.
 */
#ifndef QUEEN_WORKQUEUE_COUNTS_SHARD_ROWS_H
#define QUEEN_WORKQUEUE_COUNTS_SHARD_ROWS_H

#include "queue/queues.h"
#include "server/tables/era_table.h"
#include "workqueue/counts/rollup.h"
#include "workqueue/counts/shard_choice.h"

namespace queen
{

struct ShardWriter
{
	EraHandle rows;
	Oid install_id;
	int64 spread_log; /* the log that is being written, and its spread before the first wait */
	int16 spread;
};

void shard_writer_open(ShardWriter *writer, Oid install_id);
void shard_writer_close(ShardWriter *writer);

/*
 * Add a change to a shard's counts. Waits up to queen.flush_timeout for an uncommitted writer (QN002). Raises QN003 if
 * a count would fall below zero. `later` is what this transaction will still add to the priority's counts in other
 * shards.
 */
void shard_writer_apply(ShardWriter *writer, const ShardCounts *change, const ShardCounts &later);

/* Read a shard's rows, for the error that this may raise. */
void shard_row_probe(const ShardCounts &shard);

/* Call fn with the counts of every shard, as a snapshot sees them. */
void shard_rows_each(Snapshot snapshot, FunctionRef<void(const ShardCounts *counts)> fn);

/*
 * Repair a shard that has lost one of its two rows. An identity without counts is deleted. Counts without an identity
 * get one if their log has a queue (the caller then holds the log's lock), and are deleted otherwise. Returns false if
 * there was nothing to repair. Never waits.
 */
bool shard_row_repair(int64 log_id, int16 priority, int16 shard, bool has_queue);

/* Delete the counts of a log that has no messages and can get none. Returns false if a row is locked: retry later. */
bool shard_rows_delete(int64 log_id);

} // namespace queen

#endif
