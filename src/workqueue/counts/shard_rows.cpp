/*
 * shard_rows.cpp: rows of counts. See shard_rows.h.
 *
 * Raises. Locks: the changed rows, until the transaction ends; waits are bounded. Runs in backends and workers.
 */
#include "workqueue/counts/shard_rows.h"

#include "message/failed_deliveries.h"
#include "queue/priorities.h"
#include "server/calls/errors.h"
#include "server/memory/local_cache.h"
#include "server/settings.h"
#include "server/transactions/timed_wait.h"
#include "workqueue/counts/repair_requests.h"

namespace queen
{

namespace
{

/* Columns of queen.queue_priority_state_shard, from 0. */
enum ShardColumn : int
{
	shard_col_log_id,
	shard_col_priority,
	shard_col_shard,
	shard_col_era,
	shard_col_changes,
	shard_col_ready,
	shard_col_in_flight,
	shard_cols,
};

const EraTable shard_table = {Table::queue_priority_shards, Table::queue_priority_state_shard, 3, shard_cols};

/* For error messages; palloc'ed. */
const char *
describe_log(int64 log_id)
{
	QueueRow queue;

	return queue_find_by_log(log_id, &queue) ? psprintf("queue \"%s\"", queue.name)
											 : psprintf("log %lld", (long long) log_id);
}

/* One of the two counts of a row. */
struct Count
{
	const char *name;
	int64 ShardCounts::*field;
	ShardColumn column;
	int64 credit_share; /* few jobs are in flight, so a fraction of those would be no credit at all */
};

constexpr Count both_counts[] = {{"ready", &ShardCounts::ready, shard_col_ready, 2 * max_shards},
								 {"in-flight", &ShardCounts::in_flight, shard_col_in_flight, 1}};

/* The transaction removes more messages than are counted. */
[[noreturn]] void
raise_drifted(Oid install_id, const ShardCounts *change, const Count &count, int64 counted)
{
	repair_request_add(install_id, change->log_id, DriftFinder::commit);
	failed_delivery_excuse();
	ereport(ERROR,
			(errcode(errcode_counts_drifted),
			 errmsg("the count of %s messages of %s would fall below zero", count.name, describe_log(change->log_id)),
			 errdetail("The count for priority %d is %lld, and the transaction removes %lld.", change->priority,
					   (long long) counted, (long long) -(change->*count.field)),
			 errhint("A background worker repairs the counts. If none is running, call queen.rollup_rebuild(). "
					 "Then try again.")));
}

/* The sum of one of a priority's counts: the newest row of each shard, in the latest snapshot. */
int64
sum_shards(const EraHandle *rows, int64 log_id, int16 priority, ShardColumn column)
{
	int64 shard = max_shards;
	int64 sum = 0;
	IndexScan scan;

	index_scan_open(&scan, rows->state, rows->state_index);
	while (shard > 0 && index_scan_first(&scan, {log_id, priority, {key_below, shard}}, BackwardScanDirection))
	{
		sum += slot_int8(scan.slot, column);
		shard = slot_int8(scan.slot, shard_col_shard);
	}
	index_scan_close(&scan);
	return sum;
}

/*
 * How many messages of a priority this process may remove, within a second, before it checks the sum again. It is a
 * share of the last sum, because other processes remove messages too: the fewer are left, the more checks.
 */
struct Credit
{
	int64 left;
	TimestampTz until;
};

constinit LocalCache<Credit, 32> credits = {};

/*
 * A message is subtracted in the shard of the process that removes it, so that a transaction locks only one row. One
 * shard's count may therefore be negative, but the sum may not. It is checked only if this shard's count goes below
 * zero. `stored` is that count before the change; its row is locked or does not exist.
 */
void
check_count(const ShardWriter *writer, const Count &count, const ShardCounts *change, int64 stored, int64 later)
{
	const int64 removed = -(change->*count.field);

	if (removed <= 0 || stored >= removed)
		return;

	Credit *credit =
		&credits.enter((change->log_id * 4 + change->priority) * 2 + (&count - both_counts), writer->install_id);
	const TimestampTz now = GetCurrentTimestamp();

	if (credit->left < removed || now >= credit->until || now < credit->until - USECS_PER_SEC)
	{
		const int64 sum = sum_shards(&writer->rows, change->log_id, change->priority, count.column) + later;

		if (sum < removed)
			raise_drifted(writer->install_id, change, count, sum);
		credit->left = (sum - removed) / count.credit_share;
		credit->until = now + USECS_PER_SEC;
		return;
	}
	credit->left -= removed;
}

/* Wait for a row that is locked or being created, and widen the queue's spread. */
template <typename Wait>
void
wait_bounded(ShardWriter *writer, Wait wait)
{
	const int64 log_id = writer->rows.keys[0];

	Assert(writer->spread_log == log_id);
	shard_choice_widen(writer->install_id, log_id, writer->spread);
	if (!within_flush_timeout(wait))
		ereport(ERROR,
				(errcode(errcode_flush_timeout), errmsg("could not lock the counts of %s", describe_log(log_id)),
				 errdetail("Waited %d ms for a committing transaction (queen.flush_timeout).", setting_flush_timeout),
				 errhint("Try again.")));
}

/* Check a change, and add it to the locked row or create the row. Returns false if another session is creating it. */
bool
write_row(ShardWriter *writer, const ShardCounts *change, const ShardCounts &later, bool exists)
{
	EraHandle *rows = &writer->rows;
	const auto stored = [&](const Count &count) { return exists ? DatumGetInt64(rows->values[count.column]) : 0; };

	for (const Count &count : both_counts)
		check_count(writer, count, change, stored(count), later.*count.field);
	if (!exists && !era_create(rows))
		return false;
	for (const Count &count : both_counts)
	{
		rows->values[count.column] = Int64GetDatum(stored(count) + change->*count.field);
		rows->nulls[count.column] = false;
	}
	if (exists)
		era_update(rows);
	else
		era_insert_state(rows);
	return true;
}

/* Returns false if it must be retried with a newer snapshot. */
bool
apply(ShardWriter *writer, const ShardCounts *change, const ShardCounts &later, Snapshot snapshot, int *stale)
{
	const auto wait_for_creation = [&] { era_wait_for_creator(&writer->rows); };
	EraLock lock;

	switch (era_seek(&writer->rows, {change->log_id, change->priority, change->shard}, snapshot))
	{
		case EraSeek::found:
			lock = era_lock(&writer->rows, false);
			if (lock == EraLock::locked)
				wait_bounded(writer, [&] { lock = era_lock(&writer->rows, true); });
			return lock == EraLock::ok && write_row(writer, change, later, true);
		case EraSeek::running:
			wait_bounded(writer, wait_for_creation);
			return false;
		case EraSeek::stale:
			/* stale twice means that the counts were deleted: start from zero, and let a recount correct them */
			if (++*stale > 1 && !era_forget_identity(&writer->rows))
				wait_bounded(writer, wait_for_creation);
			return false;
		case EraSeek::absent:
			return write_row(writer, change, later, false);
	}
	pg_unreachable();
}

EraSeek
seek_latest(EraHandle *rows, int64 log_id, int16 priority, int16 shard)
{
	Snapshot snapshot = register_latest_snapshot();
	const EraSeek found = era_seek(rows, {log_id, priority, shard}, snapshot);

	era_release_snapshot(rows);
	UnregisterSnapshot(snapshot);
	return found;
}

/* Does not wait: returns false if another transaction is writing the row. */
bool
delete_shard(EraHandle *rows, int64 log_id, int16 priority, int16 shard)
{
	Snapshot snapshot = register_latest_snapshot();
	const EraSeek found = era_seek(rows, {log_id, priority, shard}, snapshot);
	bool done = found == EraSeek::absent;

	if (found == EraSeek::found && era_lock(rows, false) == EraLock::ok)
	{
		era_delete(rows);
		done = true;
	}
	era_release_snapshot(rows);
	UnregisterSnapshot(snapshot);
	return done;
}

} // namespace

void
shard_writer_open(ShardWriter *writer, Oid install_id)
{
	era_open(&writer->rows, &shard_table);
	writer->install_id = install_id;
	writer->spread = 0;
}

void
shard_writer_close(ShardWriter *writer)
{
	era_close(&writer->rows);
}

void
shard_writer_apply(ShardWriter *writer, const ShardCounts *change, const ShardCounts &later)
{
	bool done = false;
	int stale = 0;

	/* earlier, the row would stay locked while the transaction is open */
	Assert(transaction_flushing());
	/* read it before the first wait, so that processes that wait together double it only once */
	if (writer->spread == 0 || writer->spread_log != change->log_id)
	{
		writer->spread = shard_choice_width(writer->install_id, change->log_id);
		writer->spread_log = change->log_id;
	}
	while (!done)
	{
		Snapshot snapshot;

		CHECK_FOR_INTERRUPTS();
		snapshot = register_latest_snapshot();
		done = apply(writer, change, later, snapshot, &stale);
		era_release_snapshot(&writer->rows);
		UnregisterSnapshot(snapshot);
	}
}

void
shard_row_probe(const ShardCounts &shard)
{
	EraHandle rows;

	era_open(&rows, &shard_table);
	(void) seek_latest(&rows, shard.log_id, shard.priority, shard.shard);
	era_close(&rows);
}

void
shard_rows_each(Snapshot snapshot, FunctionRef<void(const ShardCounts *counts)> fn)
{
	EraHandle rows;

	era_open_to_read(&rows, &shard_table);
	era_each(&rows, snapshot, [&](const Datum *values, const bool *) {
		const ShardCounts counts = {DatumGetInt64(values[shard_col_log_id]),
									(int16) DatumGetInt64(values[shard_col_priority]),
									(int16) DatumGetInt64(values[shard_col_shard]),
									DatumGetInt64(values[shard_col_ready]), DatumGetInt64(values[shard_col_in_flight])};

		fn(&counts);
	});
	era_close(&rows);
}

bool
shard_row_repair(int64 log_id, int16 priority, int16 shard, bool has_queue)
{
	EraHandle rows;
	EraSeek found;
	bool repaired = false;

	era_open(&rows, &shard_table);
	found = seek_latest(&rows, log_id, priority, shard);
	/* if it was created just now, a newer snapshot sees its counts */
	if (found == EraSeek::stale)
		found = seek_latest(&rows, log_id, priority, shard);
	if (found == EraSeek::stale)
		repaired = era_forget_identity(&rows);
	else if (found == EraSeek::found)
		repaired = has_queue ? era_create(&rows) : delete_shard(&rows, log_id, priority, shard);
	era_close(&rows);
	CommandCounterIncrement();
	return repaired;
}

bool
shard_rows_delete(int64 log_id)
{
	EraHandle rows;
	bool done = true;

	era_open(&rows, &shard_table);
	for (int16 priority = priority_low; done && priority <= priority_high; priority++)
		for (int16 shard = 0; done && shard < max_shards; shard++)
			done = delete_shard(&rows, log_id, priority, shard);
	era_close(&rows);
	return done;
}

} // namespace queen
