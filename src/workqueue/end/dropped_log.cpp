/*
 * dropped_log.cpp: deleting the messages of a dropped or purged log. See cleaner.h.
 *
 * Raises. Locks: the deleted rows, without waiting. Runs in backends and workers.
 */
#include "server/calls/uuids.h"
#include "workqueue/counts/shard_rows.h"
#include "workqueue/end/cleaner.h"
#include "workqueue/end/ending.h"

namespace queen
{

namespace
{

/*
 * The position in the deletion of a log's messages. Without it, each step would revisit all the rows that an old
 * snapshot keeps. A process remembers one log. It starts over for another log, or if rows remain before the position.
 */
struct Deletion
{
	Oid install_id;
	int64 log_id;
	MarkedIndex index;
	int16 priority;
	int64 from;
};

constinit Deletion deletion = {};

/* Are all messages gone, including those that running transactions are inserting or changing? */
bool
is_none_left(MessageTable *messages, MarkedIndex index, int64 log_id)
{
	SnapshotData dirty;
	IndexScan scan;
	bool none;

	InitDirtySnapshot(dirty);
	message_scan_open(&scan, messages, index, &dirty);
	message_scan_start(&scan, index, log_id, 0, 0);
	none = !index_scan_next(&scan);
	index_scan_close(&scan);
	return none;
}

/* Delete the rest of the current index and priority. Returns false if it stopped early. */
bool
delete_from_position(MessageTable *messages, const pg_uuid_t *tenant, StepBudget *budget)
{
	Snapshot snapshot = register_latest_snapshot();
	IndexScan scan;
	bool done = true;

	message_scan_open(&scan, messages, deletion.index, snapshot);
	message_scan_start(&scan, deletion.index, deletion.log_id, deletion.priority, deletion.from);
	PushActiveSnapshot(snapshot);
	while (done && index_scan_next(&scan))
	{
		MessageRow row;

		message_row_read(scan.slot, &row);
		deletion.from = message_key(&row);
		done = budget->allows_row() && delete_row_unless_locked(messages->table, &row.tid, snapshot);
		budget->deleted += done;
		if (done && tenant != nullptr && !row.nulls[message_col_headers])
			job_results_purge(tenant, uuid_from_datum(row.values[message_col_id]), row.values[message_col_headers]);
	}
	PopActiveSnapshot();
	index_scan_close(&scan);
	UnregisterSnapshot(snapshot);
	CommandCounterIncrement();
	return done;
}

/* Delete the messages in one state. Returns false if some remain. */
bool
delete_of_state(MessageTable *messages, const pg_uuid_t *tenant, MarkedIndex index, StepBudget *budget)
{
	Assert(index == MarkedIndex::ready || index == MarkedIndex::in_flight);
	if (deletion.index != index)
		deletion = {deletion.install_id, deletion.log_id, index, priority_high, core::mark_bottom};
	for (;;)
	{
		if (!delete_from_position(messages, tenant, budget))
			return false;
		if (deletion.priority == priority_low)
			break;
		deletion.priority--;
		deletion.from = core::mark_bottom;
	}
	if (index == MarkedIndex::ready || is_none_left(messages, index, deletion.log_id))
		return true;
	deletion.priority = priority_high;
	deletion.from = core::mark_bottom;
	return false;
}

} // namespace

bool
messages_delete_log(const pg_uuid_t *tenant, int64 log_id, StepBudget *budget)
{
	MessageTable messages;
	bool done;

	message_table_open(&messages, RowExclusiveLock);
	if (deletion.log_id != log_id || deletion.install_id != messages.install_id)
		deletion = {messages.install_id, log_id, MarkedIndex::ready, priority_high, core::mark_bottom};
	done =
		(deletion.index == MarkedIndex::in_flight || delete_of_state(&messages, tenant, MarkedIndex::ready, budget)) &&
		delete_of_state(&messages, tenant, MarkedIndex::in_flight, budget);
	if (done)
	{
		deletion = {};
		/* last, because a requeue may have moved a message back meanwhile */
		done = is_none_left(&messages, MarkedIndex::ready, log_id);
	}
	message_table_close(&messages);
	/* no transaction is changing its messages, so none has a pending change of its counts */
	return done && shard_rows_delete(log_id);
}

} // namespace queen
