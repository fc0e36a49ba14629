/*
 * job_notes.cpp: notes about jobs. See job_notes.h.
 *
 * Raises. Locks: the notes that are written or held. Runs in backends and workers.
 */
#include "workqueue/rows/job_notes.h"

#include "core/uuid7.h"
#include "server/calls/uuids.h"

namespace queen
{

namespace
{

constexpr int version_byte = 6;
constexpr int last_byte = UUID_LEN - 1;

/*
 * The notes met and cancelled have adjacent keys, so that a delivery looks for both at the cost of one. The ids of a
 * batch are adjacent, too, so the last bit of the id moves to the version to make room.
 */
core::Uuid
key_of_note(core::Uuid id, JobNote note)
{
	if (note != JobNote::met && note != JobNote::cancelled)
	{
		id.bytes[version_byte] ^= (uint8) note;
		return id;
	}
	id.bytes[version_byte] ^= (uint8) ((uint8) JobNote::met | (id.bytes[last_byte] & 1) << 4);
	id.bytes[last_byte] = (uint8) ((id.bytes[last_byte] & ~1) | (note == JobNote::cancelled));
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

constexpr TimestampTz time_of_nil_id = ((int64) UNIX_EPOCH_JDATE - POSTGRES_EPOCH_JDATE) * USECS_PER_DAY;

core::Uuid
first_id_at(TimestampTz at)
{
	constexpr int time_bytes = 6;
	uint64 ms = (uint64) (at - time_of_nil_id) / 1000;
	core::Uuid id = {};

	for (int i = time_bytes - 1; i >= 0; i--, ms >>= 8)
		id.bytes[i] = (uint8) ms;
	return id;
}

/* The key of a note begins with the time in its job's id, where the hash of a dedup_key hardly ever falls. */
void
scan_start_between(IndexScan *scan, int64 log_id, TimestampTz from, TimestampTz until, core::Uuid (&bounds)[2])
{
	bounds[0] = first_id_at(from);
	bounds[1] = first_id_at(until);
	index_scan_start(scan, {log_id, {key_from, &bounds[0]}, {key_below, &bounds[1]}});
}

/* One search answers for all of a call's ready jobs that were enqueued within a day, and committed before it. */
bool
may_have_notes(const MessageTable *messages, TupleTableSlot *message)
{
	NoteRange *range = &messages->notes;
	const int64 log_id = slot_int8(message, message_col_log_id);
	const TimestampTz at = job_id_time(uuid_from_datum(slot_datum(message, message_col_id)));
	core::Uuid bounds[2];
	IndexScan scan;

	/* only a job that somebody has can get a note during the call */
	if (!slot_attisnull(message, message_col_visible_at + 1) || TransactionIdIsValid(row_holder(message).xmax))
		return true;
	if (range->log_id == log_id && at >= range->from && at < range->from + USECS_PER_DAY)
		return !range->is_empty || XidInMVCCSnapshot(row_inserter(message), range->before);
	scan_open(&scan);
	scan_start_between(&scan, log_id, at, at + USECS_PER_DAY, bounds);

	const NoteRange found = {log_id, at, !index_scan_next_entry(&scan, ForwardScanDirection),
							 RegisterSnapshotOnOwner(scan.snapshot, messages->owner)};

	UnregisterSnapshotFromOwner(range->before, messages->owner);
	*range = found;
	index_scan_close(&scan);
	return !range->is_empty;
}

/* Returns false if another transaction, which may be open, has inserted it. */
bool
insert_note(IndexScan *scan, int64 log_id, const core::Uuid &id, JobNote note)
{
	const core::Uuid key = key_of_note(id, note);
	const Datum values[job_key_cols] = {Int64GetDatum(log_id), uuid_to_datum(key), uuid_to_datum(id),
										TimestampTzGetDatum(GetCurrentTimestamp())};
	const bool nulls[job_key_cols] = {};

	return index_scan_first(scan, {log_id, &key}) || insert_row_unless_exists(scan->table, job_key_cols, values, nulls);
}

} // namespace

TimestampTz
job_id_time(const core::Uuid &id)
{
	return time_of_nil_id + (int64) core::uuid7_millis(id) * 1000;
}

void
job_note_add(int64 log_id, const core::Uuid &id, JobNote note)
{
	IndexScan scan;

	scan_open(&scan);
	if (may_have_keys(&scan, log_id))
		(void) insert_note(&scan, log_id, id, note);
	index_scan_close(&scan);
}

bool
job_note_exists(int64 log_id, const core::Uuid &id, JobNote note)
{
	const core::Uuid key = key_of_note(id, note);
	IndexScan scan;
	bool found;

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
	key.bytes[last_byte] = id.bytes[last_byte];
	return key == id;
}

bool
job_note_is_row(TupleTableSlot *slot, JobNote note)
{
	return uuid_from_datum(slot_datum(slot, job_key_col_hash)) ==
		   key_of_note(uuid_from_datum(slot_datum(slot, job_key_col_message_id)), note);
}

void
job_note_cancel(int64 log_id, const core::Uuid &id)
{
	for (bool done = false; !done;)
	{
		IndexScan scan;

		scan_open(&scan);
		done = insert_note(&scan, log_id, id, JobNote::cancelled);
		index_scan_close(&scan);
		done = done || job_note_await_cancel(log_id, id);
	}
}

bool
job_note_find_cancel(int64 log_id, const core::Uuid &id, TransactionId *open)
{
	const core::Uuid key = key_of_note(id, JobNote::cancelled);

	for (;;)
	{
		SnapshotData dirty;
		IndexScan scan;

		InitDirtySnapshot(dirty);
		scan_open(&scan, &dirty);

		const bool found = index_scan_first(&scan, {log_id, &key});
		/* it may be withdrawn in a moment, although its transaction goes on */
		const bool is_speculative = found && TransactionIdIsValid(dirty.xmin) && dirty.speculativeToken != 0;

		*open = found ? dirty.xmin : InvalidTransactionId;
		if (is_speculative)
			wait_for_row_owner(&scan);
		index_scan_close(&scan);
		if (!is_speculative)
			return found;
	}
}

bool
job_note_await_cancel(int64 log_id, const core::Uuid &id)
{
	for (TransactionId open;; XactLockTableWait(open, nullptr, nullptr, XLTW_None))
		if (const bool found = job_note_find_cancel(log_id, id, &open); !TransactionIdIsValid(open))
			return found;
}

bool
job_note_spares(int64 log_id, const core::Uuid &id, int16 flow)
{
	return (flow & flow_compensates) != 0 && !job_note_exists(log_id, id, JobNote::forced);
}

LocalArray<core::Uuid>
job_notes_cancelled(int64 log_id)
{
	LocalArray<core::Uuid> ids = {};
	core::Uuid bounds[2];
	IndexScan scan;

	scan_open(&scan);
	/* a wrong clock may have made the id */
	scan_start_between(&scan, log_id, time_of_nil_id, GetCurrentTimestamp() + 20 * 365 * USECS_PER_DAY, bounds);
	while (index_scan_next(&scan))
		if (job_note_is_row(scan.slot, JobNote::cancelled))
			ids.append(uuid_from_datum(slot_datum(scan.slot, job_key_col_message_id)));
	index_scan_close(&scan);
	return ids;
}

void
job_notes_clear(int64 log_id, const core::Uuid &id)
{
	IndexScan scan;

	scan_open(&scan);
	for (JobNote note : {JobNote::lost, JobNote::replaced})
	{
		const core::Uuid key = key_of_note(id, note);

		if (index_scan_first(&scan, {log_id, &key}))
			(void) delete_row_unless_changed(scan.table, &scan.slot->tts_tid, scan.snapshot);
	}
	index_scan_close(&scan);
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
job_note_claim(const MessageTable *messages, TupleTableSlot *message)
{
	const int64 log_id = slot_int8(message, message_col_log_id);

	if (!may_have_notes(messages, message))
		return JobClaim::none;

	const core::Uuid id = uuid_from_datum(slot_datum(message, message_col_id));
	const core::Uuid first = key_of_note(id, JobNote::met);
	const core::Uuid last = key_of_note(id, JobNote::cancelled);
	JobClaim claim = JobClaim::none;
	SnapshotData dirty;
	IndexScan scan;
	bool met = false;

	InitDirtySnapshot(dirty);
	scan_open(&scan, &dirty);
	index_scan_start(&scan, {log_id, {key_from, &first}, {key_up_to, &last}});
	while (index_scan_next(&scan))
	{
		if (TransactionIdIsValid(dirty.xmin) || row_is_locked(scan.slot))
			claim = JobClaim::held;
		else if (job_note_is_row(scan.slot, JobNote::cancelled))
			claim = JobClaim::cancelled;
		else
			met = true;
	}
	index_scan_close(&scan);
	if (claim == JobClaim::none && met && job_note_exists(log_id, id, JobNote::replaced))
		claim = JobClaim::replaced;

	const int16 flow =
		slot_attisnull(message, message_col_flow + 1) ? 0 : DatumGetInt16(slot_datum(message, message_col_flow));

	if ((flow & flow_compensates) == 0 || claim == JobClaim::held)
		return claim;
	/* the cleanup deletes the first note of a marked job, maybe during a second cancellation */
	if ((flow & flow_cancelled) != 0)
		return job_note_spares(log_id, id, flow) ? JobClaim::none : JobClaim::cancelled;
	return claim != JobClaim::none && job_note_spares(log_id, id, flow) ? JobClaim::compensation : claim;
}

} // namespace queen
