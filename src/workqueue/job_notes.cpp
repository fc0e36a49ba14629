/*
 * job_notes.cpp: notes about jobs with a dedup_key. See job_notes.h.
 *
 * Raises. Locks: job_note_hold locks a note, without waiting. Runs in backends and workers.
 */
#include "workqueue/job_notes.h"

#include "server/uuids.h"
#include "workqueue/message_rows.h"

namespace queen
{

namespace
{

constexpr int version_byte = 6;

core::Uuid
key_of_note(core::Uuid id, JobNote note)
{
	id.bytes[version_byte] ^= (uint8) note;
	return id;
}

void
scan_open(IndexScan *scan, Snapshot snapshot = nullptr)
{
	index_scan_open(scan, Table::job_keys, {job_key_col_log_id + 1, job_key_col_hash + 1}, RowExclusiveLock, snapshot);
}

/* Any entry counts, because dead ones can be many. */
bool
may_have_keys(IndexScan *scan, int64 log_id)
{
	index_scan_start(scan, {log_id});
	return index_scan_next_entry(scan, ForwardScanDirection);
}

/* A delivery that was undone leaves no attempt, but a trace in the row's header, until VACUUM freezes it. */
bool
is_untouched(TupleTableSlot *message)
{
	const RowHolder holder = row_holder(message);

	return !TransactionIdIsValid(holder.xmax) && (holder.infomask & HEAP_UPDATED) == 0 &&
		   (holder.infomask & HEAP_XMIN_FROZEN) != HEAP_XMIN_FROZEN &&
		   DatumGetInt16(slot_datum(message, message_col_attempts)) == 0;
}

/*
 * A restore or pg_repack erases those traces, too. Both give the table a new file, or the session a new log, so it is
 * enough to ask once whether the log has keys at all.
 */
bool
may_have_lost_traces(Relation messages, int64 log_id)
{
	static constinit struct
	{
		int64 log_id;
		Oid file;
		bool has_keys;
	} answers[256] = {};
	auto &answer = answers[(uint64) log_id % lengthof(answers)];

	if (answer.log_id != log_id || answer.file != messages->rd_rel->relfilenode)
	{
		IndexScan scan;

		scan_open(&scan);
		answer = {log_id, messages->rd_rel->relfilenode, may_have_keys(&scan, log_id)};
		index_scan_close(&scan);
	}
	return answer.has_keys;
}

} // namespace

void
job_note_add(int64 log_id, const core::Uuid &id, JobNote note)
{
	const core::Uuid key = key_of_note(id, note);
	const Datum values[job_key_cols] = {Int64GetDatum(log_id), uuid_to_datum(key), uuid_to_datum(id),
										TimestampTzGetDatum(GetCurrentTimestamp())};
	const bool nulls[job_key_cols] = {};
	IndexScan scan;

	if (tables_are_of_1_0())
		return;
	scan_open(&scan);
	if (may_have_keys(&scan, log_id) && !index_scan_first(&scan, {log_id, &key}))
		(void) insert_row_unless_exists(scan.table, job_key_cols, values, nulls);
	index_scan_close(&scan);
}

bool
job_note_exists(int64 log_id, const core::Uuid &id, JobNote note)
{
	const core::Uuid key = key_of_note(id, note);
	IndexScan scan;
	bool found;

	if (tables_are_of_1_0())
		return false;
	scan_open(&scan);
	found = index_scan_first(&scan, {log_id, &key});
	index_scan_close(&scan);
	return found;
}

bool
job_note_is_row(TupleTableSlot *slot)
{
	const core::Uuid id = uuid_from_datum(slot_datum(slot, job_key_col_message_id));
	core::Uuid key = uuid_from_datum(slot_datum(slot, job_key_col_hash));

	key.bytes[version_byte] = id.bytes[version_byte];
	return key == id;
}

void
job_note_hold(int64 log_id, const core::Uuid &id)
{
	const core::Uuid key = key_of_note(id, JobNote::met);
	IndexScan scan;

	job_note_add(log_id, id, JobNote::met);
	scan_open(&scan);
	if (index_scan_first(&scan, {log_id, &key}))
		(void) lock_row(scan.table, &scan.slot->tts_tid, scan.snapshot, false);
	index_scan_close(&scan);
}

JobClaim
job_note_claim(Relation messages, TupleTableSlot *message)
{
	const int64 log_id = slot_int8(message, message_col_log_id);

	if (tables_are_of_1_0() || (is_untouched(message) && !may_have_lost_traces(messages, log_id)))
		return JobClaim::none;

	const core::Uuid id = uuid_from_datum(slot_datum(message, message_col_id));
	const core::Uuid key = key_of_note(id, JobNote::met);
	SnapshotData dirty;
	IndexScan scan;

	InitDirtySnapshot(dirty);
	scan_open(&scan, &dirty);

	const bool met = index_scan_first(&scan, {log_id, &key});
	const bool held = met && (TransactionIdIsValid(dirty.xmin) || row_is_locked(scan.slot));

	index_scan_close(&scan);
	if (held)
		return JobClaim::held;
	return met && job_note_exists(log_id, id, JobNote::replaced) ? JobClaim::replaced : JobClaim::none;
}

} // namespace queen
