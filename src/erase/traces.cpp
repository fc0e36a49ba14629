/*
 * traces.cpp: erases what other tables know of erased messages: errors and dedup_keys.
 *
 * Raises. Locks: one cursor in each step, or rows of keys. Runs in backends.
 */
#include "erase/erasure.h"
#include "hotlist/xact_notes.h"
#include "log/push/dedup_runs.h"
#include "log/segments/cursors.h"
#include "log/segments/log_reader.h"
#include "server/calls/uuids.h"

namespace queen
{

namespace
{

/* Advance to the next group that has a cursor in the partition, even an uncommitted one. */
bool
next_group(const EraHandle *cursors, int64 partition_id, int64 *group_id)
{
	constexpr int col_group_id = 1;
	IndexScan scan;
	bool found;

	era_identity_scan_open(&scan, cursors, true);
	found = index_scan_first(&scan, {partition_id, {key_above, *group_id}});
	if (found)
		*group_id = slot_int8(scan.slot, col_group_id);
	index_scan_close(&scan);
	return found;
}

bool
has_trace(const Cursor *cursor, int64 partition_id)
{
	SegmentTable segments;
	bool gone;

	if (cursor->last_error == nullptr && !cursor->blocked)
		return false;
	segment_table_open(&segments);
	gone = log_count_messages(&segments, partition_id, cursor->attempt_offset, cursor->attempt_offset) == 0;
	segment_table_close(&segments);
	return gone;
}

/* Has a version of the cursor a trace, even an uncommitted one? */
bool
may_have_trace(const EraHandle *cursors, int64 partition_id, int64 group_id)
{
	bool seen = false;
	bool found = false;
	IndexScan scan;

	index_scan_open_dirty(&scan, cursors->state, cursors->state_index);
	index_scan_start(&scan, {partition_id, group_id});
	while (!found && index_scan_next(&scan))
	{
		int64 keys[2];
		Cursor cursor;

		cursor_read_slot(scan.slot, keys, &cursor);
		seen = true;
		found = has_trace(&cursor, partition_id);
	}
	index_scan_close(&scan);
	/* a dirty scan misses both versions if an update commits under it */
	return found || !seen;
}

/*
 * Clear the cursor that era_seek found. Returns false if it has changed. The first try always locks it, because its
 * holder may be writing an error or a dead letter. Later holders see that the message is erased.
 */
bool
try_to_clear(EraHandle *cursors, int64 partition_id, bool first_try)
{
	Cursor cursor;
	bool trace;

	cursor_read(cursors, &cursor);
	trace = has_trace(&cursor, partition_id);
	if ((trace || first_try) && era_lock(cursors, true) != EraLock::ok)
		return false;
	if (trace)
	{
		cursor.last_error = nullptr;
		cursor.blocked = false;
		cursor_store(cursors, &cursor);
		era_update(cursors);
	}
	return true;
}

void
clear_cursor(EraHandle *cursors, int64 partition_id, int64 group_id)
{
	for (bool done = false, first_try = true; !done; first_try = false)
	{
		Snapshot snapshot = register_latest_snapshot();
		const EraSeek found = era_seek(cursors, {partition_id, group_id}, snapshot);

		CHECK_FOR_INTERRUPTS();
		done = found == EraSeek::found ? try_to_clear(cursors, partition_id, first_try) : found != EraSeek::running;
		era_release_snapshot(cursors);
		UnregisterSnapshot(snapshot);
		if (found == EraSeek::running)
			era_wait_for_creator(cursors);
	}
}

void
name_partition(void *arg)
{
	errcontext("while waiting for the consumers of partition \"%s\"", (const char *) arg);
}

/* Remove the keys of these messages from the run that is the scan's row. Returns false if the next step must retry. */
bool
erase_from_run(EraseStep *step, IndexScan *scan, const core::RunView &run, const IdSet *ids)
{
	ItemPointerData tid = scan->slot->tts_tid;
	core::RunKey kept[core::run_max_keys];
	Size count = 0;

	for (Size i = 0; i < run.count; i++)
		if (ids->find(run.message_id(i)) == nullptr)
			kept[count++] = {run.hash(i), run.message_id(i)};
	if (count == run.count)
		return true;
	if (count == 0)
		return step->try_delete(scan->table, tid, scan->snapshot);
	if (lock_row(scan->table, &tid, scan->snapshot, step->changes++ == 0) != TM_Ok)
		return false;
	run_rewrite(scan->table, scan->slot, {kept, count});
	return true;
}

} // namespace

void
erase_errors(Erasure *erasure, const ErasedPartition *partition, int64 queue_id)
{
	const int64 partition_id = partition->partition_id;
	int64 group_id = 0;

	erase_in_steps(erasure, [&](EraseStep *) {
		ErrorContextCallback context = {error_context_stack, name_partition, (void *) partition->name};
		EraHandle cursors;
		bool found;

		era_open(&cursors, &cursor_table);
		found = next_group(&cursors, partition_id, &group_id);
		if (found && (partition->is_rewritten || may_have_trace(&cursors, partition_id, group_id)))
		{
			xact_notes_pending(own_install_id(), queue_id, group_id, partition_id);
			error_context_stack = &context;
			clear_cursor(&cursors, partition_id, group_id);
			error_context_stack = context.previous;
		}
		era_close(&cursors);
		return found;
	});
}

/* job_keys has the same first columns as log_txns. */
void
erase_dedup_keys(Erasure *erasure, Table table, int64 owner_id, const IdSet *ids)
{
	core::Uuid from = {};

	erase_in_steps(erasure, [&](EraseStep *step) {
		const core::Uuid first = from;
		IndexScan scan;
		core::RunView run;
		bool more = false;

		index_scan_open(&scan, table, {txn_col_partition_id + 1, txn_col_key_hash + 1}, RowExclusiveLock);
		index_scan_start(&scan, {owner_id, {key_from, &first}});
		while (!more && index_scan_next(&scan))
		{
			from = uuid_from_datum(slot_datum(scan.slot, txn_col_key_hash));
			if (!step->may_go_on())
				more = true;
			else if (table == Table::log_txns && run_of_row(scan.slot, &run))
				more = !erase_from_run(step, &scan, run, ids);
			else if (ids->find(uuid_from_datum(slot_datum(scan.slot, txn_col_message_id))) != nullptr)
				more = !step->try_delete(scan.table, scan.slot->tts_tid, scan.snapshot);
		}
		index_scan_close(&scan);
		return more;
	});
}

} // namespace queen
