/*
 * dropped_log.cpp: deleting the messages of a dropped or purged log. See dropped_log.h.
 *
 * Raises. Locks: the deleted rows, without waiting. Runs in backends and workers.
 */
#include "workqueue/end/dropped_log.h"

#include "message/arguments.h"
#include "message/headers.h"
#include "server/calls/json.h"
#include "server/calls/uuids.h"
#include "server/memory/row_context.h"
#include "workqueue/counts/shard_rows.h"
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
delete_from_position(MessageTable *messages, const DetachedLog &log, StepBudget *budget)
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
		if (done && log.tenant != nullptr && !row.nulls[message_col_headers])
			job_results_purge(log.tenant, id_of_purge(log.dropped_at), row.values[message_col_headers]);
	}
	PopActiveSnapshot();
	index_scan_close(&scan);
	UnregisterSnapshot(snapshot);
	CommandCounterIncrement();
	return done;
}

/* Delete the messages in one state. Returns false if some remain. */
bool
delete_of_state(MessageTable *messages, const DetachedLog &log, MarkedIndex index, StepBudget *budget)
{
	Assert(index == MarkedIndex::ready || index == MarkedIndex::in_flight);
	if (deletion.index != index)
		deletion = {deletion.install_id, deletion.log_id, index, priority_high, core::mark_bottom};
	for (;;)
	{
		if (!delete_from_position(messages, log, budget))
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
messages_delete_log(const DetachedLog &log, StepBudget *budget)
{
	const int64 log_id = log.log_id;
	MessageTable messages;
	bool done;

	message_table_open(&messages, RowExclusiveLock);
	if (deletion.log_id != log_id || deletion.install_id != messages.install_id)
		deletion = {messages.install_id, log_id, MarkedIndex::ready, priority_high, core::mark_bottom};
	done = (deletion.index == MarkedIndex::in_flight || delete_of_state(&messages, log, MarkedIndex::ready, budget)) &&
		   delete_of_state(&messages, log, MarkedIndex::in_flight, budget);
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

void
messages_delete_with_results(const pg_uuid_t *tenant, int64 log_id,
							 void (*cancel)(const pg_uuid_t *tenant, const core::Uuid &id, Datum headers))
{
	MemoryContext per_job = AllocSetContextCreate(CurrentMemoryContext, "queen purge", ALLOCSET_DEFAULT_SIZES);
	Snapshot snapshot = register_latest_snapshot();
	int left = 10000; /* producers wait meanwhile */
	MessageTable messages;
	IndexScan scan;
	const auto visit = [&] {
		const Datum headers =
			slot_attisnull(scan.slot, message_col_headers + 1) ? 0 : slot_datum(scan.slot, message_col_headers);

		if (headers != 0 && jsonb_member(DatumGetJsonbP(headers), results_header) != nullptr &&
			delete_row_unless_locked(messages.table, &scan.slot->tts_tid, snapshot))
			cancel(tenant, uuid_from_datum(slot_datum(scan.slot, message_col_id)), headers);
	};

	message_table_open(&messages, RowExclusiveLock);
	PushActiveSnapshot(snapshot);
	for (const MarkedIndex index : {MarkedIndex::in_flight, MarkedIndex::ready})
	{
		message_scan_open(&scan, &messages, index, snapshot);
		for (message_scan_start(&scan, index, log_id, 0, 0); left > 0 && index_scan_next(&scan); left--)
			with_row_context(per_job, visit);
		index_scan_close(&scan);
	}
	PopActiveSnapshot();
	UnregisterSnapshot(snapshot);
	message_table_close(&messages);
	MemoryContextDelete(per_job);
	CommandCounterIncrement();
}

} // namespace queen
