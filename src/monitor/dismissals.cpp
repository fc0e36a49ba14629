/*
 * dismissals.cpp: see dismissals.h.
 *
 * Raises. Locks: the rows that it changes. Runs in backends and in the keeper; reads also on a standby.
 */
#include "monitor/dismissals.h"

#include "core/bytes.h"
#include "core/key_hash.h"
#include "queue/queues.h"
#include "server/tables/table_access.h"

namespace queen
{

namespace
{

/* Columns of queen.dismissals, from 0. */
enum DismissalColumn : int
{
	dismissal_col_queue_id,
	dismissal_col_problem,
	dismissal_col_seen_at,
	dismissal_col_weight,
	dismissal_col_code,
	dismissal_col_role_name,
	dismissal_cols,
};

/* Nothing tells whether a problem without a beginning is still the same one. */
constexpr int64 hidden_without_beginning = USECS_PER_DAY;

int64
hash_of_problem(const Problem &problem)
{
	/* these have a subject only while they concern a single type */
	const bool is_of_types = strcmp(problem.code, "failing_jobs") == 0 || strcmp(problem.code, "postponed_jobs") == 0;
	StringInfoData name;

	initStringInfo(&name);
	appendBinaryStringInfo(&name, (const char *) problem.tenant->data, UUID_LEN);
	for (const char *part :
		 {problem.queue, dismissal_code(problem.code), problem.group, is_of_types ? nullptr : problem.subject})
		appendBinaryStringInfo(&name, part != nullptr ? part : "", part != nullptr ? (int) strlen(part) + 1 : 1);

	const core::Uuid hash = core::key_hash({(const uint8 *) name.data, (Size) name.len});

	pfree(name.data);
	return (int64) core::load_le<uint64>(hash.bytes);
}

/* It grows when the problem becomes more severe, or concerns more. */
int64
weight_of(const Problem &problem)
{
	return problem.extent + (int) Severity::notice - (int) problem.severity;
}

void
open_dismissals(IndexScan *scan, LOCKMODE mode)
{
	index_scan_open(scan, Table::dismissals, {dismissal_col_queue_id + 1, dismissal_col_problem + 1}, mode);
}

} // namespace

const char *
dismissal_code(const char *code)
{
	return strcmp(code, "new_dead_letters") == 0 ? "unseen_dead_letters" : code;
}

TimestampTz
Dismissals::seen_at(const Problem &problem) const
{
	const Entry *entry =
		entries.table != nullptr && problem.queue != nullptr ? entries.find(hash_of_problem(problem)) : nullptr;

	return entry != nullptr ? entry->seen_at : DT_NOBEGIN;
}

bool
Dismissals::hide(const Problem &problem) const
{
	const TimestampTz began = Max(problem.since, problem.renewed_at);
	const TimestampTz seen = seen_at(problem);

	return seen != DT_NOBEGIN && seen >= (began != 0 ? began : GetCurrentTimestamp() - hidden_without_beginning) &&
		   weight_of(problem) <= entries.find(hash_of_problem(problem))->weight;
}

Dismissals
dismissals_read()
{
	Dismissals found = {};
	IndexScan scan;

	if (!try_to_read({Table::dismissals}))
		return found;
	open_dismissals(&scan, AccessShareLock);
	for (index_scan_start(&scan, {}); index_scan_next(&scan);)
	{
		if (found.entries.table == nullptr)
			found.entries.create("queen dismissals");

		Dismissals::Entry *entry = found.entries.enter(slot_int8(scan.slot, dismissal_col_problem));

		if (const TimestampTz seen_at = slot_int8(scan.slot, dismissal_col_seen_at); seen_at > entry->seen_at)
			*entry = {entry->problem, seen_at, slot_int8(scan.slot, dismissal_col_weight)};
	}
	index_scan_close(&scan);
	return found;
}

void
dismissal_store(int64 queue_id, const Problem &problem)
{
	const int64 hash = hash_of_problem(problem);
	const Datum values[dismissal_cols] = {
		Int64GetDatum(queue_id),
		Int64GetDatum(hash),
		TimestampTzGetDatum(problem.seen_at != 0 ? problem.seen_at : GetCurrentTimestamp()),
		Int64GetDatum(weight_of(problem)),
		CStringGetTextDatum(problem.code),
		CStringGetTextDatum(GetUserNameFromId(GetUserId(), false))};
	const bool nulls[dismissal_cols] = {};
	ItemPointerData tid;
	IndexScan scan;

	open_dismissals(&scan, RowExclusiveLock);
	if (find_and_lock_row(scan.table, scan.index, {queue_id, hash}, LockTupleExclusive,
						  [&](TupleTableSlot *slot) { tid = slot->tts_tid; }))
		update_row(scan.table, tid, dismissal_cols, values, nulls);
	else
		(void) insert_row_unless_exists(scan.table, dismissal_cols, values, nulls);
	index_scan_close(&scan);
}

void
dismissals_forget_dropped()
{
	IndexScan scan;
	QueueRow queue;

	open_dismissals(&scan, RowExclusiveLock);
	for (index_scan_start(&scan, {}); index_scan_next(&scan);)
		if (!queue_find_by_id(slot_int8(scan.slot, dismissal_col_queue_id), &queue))
			(void) delete_row_unless_locked(scan.table, &scan.slot->tts_tid, scan.snapshot);
	index_scan_close(&scan);
	CommandCounterIncrement();
}

} // namespace queen
