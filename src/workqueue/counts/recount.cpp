/*
 * recount.cpp: comparing the counts with the messages, and repairing them.
 *
 * One commit changes both a message and its count. Their difference in one snapshot is therefore exactly the error,
 * whatever else is running. It is measured without blocking writers, and added like any other change.
 *
 * Raises. Locks: until its transaction ends, a repair blocks other repairs of the same queue or of all queues, and a
 * drop or purge of the queues that it corrects. Runs in backends and workers; comparing also works on a standby.
 */
#include "workqueue/counts/recount.h"

#include "queue/drop_lock.h"
#include "queue/priorities.h"
#include "server/calls/result_rows.h"
#include "server/memory/containers.h"
#include "server/rights/guards.h"
#include "server/settings.h"
#include "server/transactions/locks.h"
#include "workqueue/counts/in_flight_scan.h"
#include "workqueue/counts/shard_rows.h"

namespace queen
{

namespace
{

struct DriftKey
{
	int64 log_id;
	int64 priority;
};

/* A priority's messages less its counts. Only sums have a meaning, so the first shard gets the correction. */
struct Drift
{
	DriftKey key;
	int64 ready;
	int64 in_flight;
};

struct Recount
{
	int64 log_id;
	LocalHash<Drift, DriftKey> drifts;
};

void
add(Recount *recount, const ShardCounts &counts, int sign)
{
	if (recount->log_id != all_logs && recount->log_id != counts.log_id)
		return;

	Drift *drift = recount->drifts.enter({counts.log_id, counts.priority});

	drift->ready += sign * counts.ready;
	drift->in_flight += sign * counts.in_flight;
}

/* Add the log's messages that a newly opened scan finds, and close it. */
void
add_messages(Recount *recount, IndexScan *scan)
{
	index_scan_start(scan, {recount->log_id});
	while (index_scan_next(scan))
		add(recount, counts_of_message(scan->slot), 1);
	index_scan_close(scan);
}

void
add_messages_of_log(Recount *recount, Relation messages, Snapshot snapshot)
{
	Relation ready =
		open_partial_index(messages, {counted_col_log_id + 1, counted_col_priority + 1, counted_col_order + 1},
						   {counted_col_state + 1, "READY"}, AccessShareLock);
	IndexScan scan;

	index_scan_open(&scan, messages, ready, snapshot);
	add_messages(recount, &scan);
	index_close(ready, NoLock);
	in_flight_scan_open(&scan, messages, in_flight_all, snapshot);
	add_messages(recount, &scan);
}

/* The corrections that the counts need, in the order in which shards are locked. */
LocalArray<ShardCounts>
measure(int64 log_id)
{
	/* lock before the snapshot: TRUNCATE removes messages even for older snapshots, which still see their counts */
	Relation messages = open_table(Table::messages, AccessShareLock);
	Snapshot snapshot = register_latest_snapshot();
	Recount recount = {log_id};
	LocalArray<ShardCounts> wrong = {};

	recount.drifts.create("queen recount");
	if (log_id == all_logs)
		table_each(Table::messages, snapshot, [&](TupleTableSlot *slot) { add(&recount, counts_of_message(slot), 1); });
	else
		add_messages_of_log(&recount, messages, snapshot);
	rollup_each(own_install_id(), snapshot, [&](const ShardCounts *counts) { add(&recount, *counts, -1); });
	UnregisterSnapshot(snapshot);
	table_close(messages, NoLock);

	recount.drifts.each([&](const Drift *drift) {
		const DriftKey &key = drift->key;

		if (drift->ready != 0 || drift->in_flight != 0)
			wrong.append({key.log_id, (int16) key.priority, 0, drift->ready, drift->in_flight});
	});
	recount.drifts.destroy();
	std::sort(wrong.begin(), wrong.end(),
			  [](const ShardCounts &a, const ShardCounts &b) { return shard_key(a) < shard_key(b); });
	return wrong;
}

bool
lock_for_repair(int64 log_id, LOCKMODE mode, bool wait)
{
	const LOCKTAG tag = lock_tag(LockClass::recount, log_id);

	if (lock_try(tag, mode))
		return true;
	if (!wait)
		return false;
	if (!within_flush_timeout([&] { lock_wait(tag, mode); }))
		ereport(ERROR,
				(errcode(errcode_flush_timeout), errmsg("another session is repairing the counts"),
				 errdetail("Waited %d ms (queen.flush_timeout).", setting_flush_timeout), errhint("Try again.")));
	return true;
}

enum class RecountLock
{
	held,
	gone, /* it no longer belongs to a queue */
	busy, /* it is being dropped or purged, and the caller does not wait */
};

/* Keep a log from being dropped or purged. */
RecountLock
hold_log(int64 log_id, bool wait)
{
	QueueRow queue;

	if (!queue_find_by_log(log_id, &queue))
		return RecountLock::gone;
	if (wait)
		drop_lock_shared(log_id, queue.name);
	else if (!drop_lock_try_shared(log_id))
		return RecountLock::busy;
	/* the lock's previous holder may have dropped it */
	return queue_find_by_log(log_id, &queue) ? RecountLock::held : RecountLock::gone;
}

} // namespace

bool
recount_repair(int64 log_id, bool wait, int64 *repaired)
{
	int64 last = 0;
	RecountLock hold = RecountLock::gone;

	*repaired = 0;
	/* two sessions that measured the same drift would both add it */
	if ((log_id != all_logs && !lock_for_repair(all_logs, ShareLock, wait)) ||
		!lock_for_repair(log_id, ExclusiveLock, wait))
		return false;
	for (const ShardCounts &drift : measure(log_id))
	{
		if (drift.log_id != last)
			hold = hold_log(drift.log_id, wait);
		last = drift.log_id;
		if (hold == RecountLock::busy)
			break;
		if (hold == RecountLock::gone)
			continue;
		rollup_note(own_install_id(), drift);
		++*repaired;
	}
	rollup_settle();
	return hold != RecountLock::busy;
}

/* queen_internal.rollup_drift() returns setof (log_id, priority, shard, ready, in_flight) */
SQL_FUNCTION(queen_rollup_drift)
{
	InitMaterializedSRF(fcinfo, 0);
	for (const ShardCounts &drift : measure(all_logs))
		put_row(fcinfo, {drift.log_id, drift.priority, drift.shard, drift.ready, drift.in_flight});
	return (Datum) 0;
}

/* queen.rollup_rebuild(queue text) returns bigint */
SQL_FUNCTION(queen_rollup_rebuild)
{
	int64 log_id = all_logs;
	int64 repaired;

	guard_write("queen.rollup_rebuild()");
	if (!PG_ARGISNULL(0))
	{
		const Name name = name_argument(fcinfo, 0, "queue");
		QueueRow queue;

		queue_get(setting_tenant(), name, &queue);
		queue_check_kind(&queue, QueueKind::work, "Only the messages of work queues are counted when they change.");
		log_id = queue.log_id;
	}
	(void) recount_repair(log_id, true, &repaired);
	PG_RETURN_INT64(repaired);
}

/* queen_internal.rollup_mend(log_id bigint) returns boolean: part of queen.verify(); false if no queue has this log */
SQL_FUNCTION(queen_rollup_mend)
{
	/*
	 * A query's first call repairs everything; otherwise each of its rows would count a queue, and all rows of counts,
	 * again. fn_extra alone cannot say which call is the first: PL/pgSQL keeps it for a whole transaction, during which
	 * more may be damaged, or a rollback to a savepoint may discard the repair.
	 */
	struct LastRepair
	{
		SubTransactionId sub;
		CommandId command;
	};
	FmgrInfo *call = fcinfo->flinfo;
	const LastRepair now = {GetCurrentSubTransactionId(), GetActiveSnapshot()->curcid};
	LastRepair *last = (LastRepair *) call->fn_extra;

	guard_write("queen.verify(repair => true)");
	require_argument(fcinfo, 0, "log_id");
	if (last == nullptr || last->sub != now.sub || last->command != now.command)
	{
		int64 repaired;

		(void) recount_repair(all_logs, true, &repaired);
		if (last == nullptr)
			call->fn_extra = last = (LastRepair *) MemoryContextAlloc(call->fn_mcxt, sizeof(LastRepair));
		*last = now;
	}
	PG_RETURN_BOOL(hold_log(PG_GETARG_INT64(0), true) == RecountLock::held);
}

/* queen_internal.rollup_mend_row(log_id bigint, priority bigint, shard bigint) returns boolean: part of queen.verify() */
SQL_FUNCTION(queen_rollup_mend_row)
{
	static const char *const names[] = {"log_id", "priority", "shard"};
	int64 log_id;

	guard_write("queen.verify(repair => true)");
	for (int i = 0; i < 3; i++)
		if (PG_ARGISNULL(i))
			raise_null_argument(names[i]);
	if (PG_GETARG_INT64(1) < priority_low || PG_GETARG_INT64(1) > priority_high || PG_GETARG_INT64(2) < 0 ||
		PG_GETARG_INT64(2) >= max_shards)
		PG_RETURN_BOOL(false);
	log_id = PG_GETARG_INT64(0);
	PG_RETURN_BOOL(shard_row_repair(log_id, (int16) PG_GETARG_INT64(1), (int16) PG_GETARG_INT64(2),
									hold_log(log_id, true) == RecountLock::held));
}

} // namespace queen
