/*
 * unread_signals.cpp: see unread_signals.h. A queue's count is a row of queen.dismissals, as in upkeep/losses.h.
 *
 * Raises. Locks: the signals, then the count's row. Runs in the pulse and in backends.
 */
#include "workqueue/flows/unread_signals.h"

#include <string_view>

#include "server/calls/uuids.h"
#include "workqueue/steps/step_names.h"
#include "workqueue/steps/step_rows.h"

namespace queen
{

namespace
{

/* Columns of queen.dismissals, from 0. */
enum CountColumn : int
{
	count_col_queue_id,
	count_col_key,
	count_col_last_at,
	count_col_signals,
	count_col_code,
	count_col_latest,
	count_cols,
};

constexpr int64 count_key = 1; /* the other keys are hashes */
constexpr int max_names = 5;
constexpr int max_lines = 5;

void
open_counts(IndexScan *scan, LOCKMODE mode)
{
	index_scan_open(scan, Table::dismissals, {count_col_queue_id + 1, count_col_key + 1}, mode);
}

/* Mark the job's unread signals as reported, and return their number. */
int64
take_signals(const JobRef &job, StringInfo names)
{
	const char *last = "";
	int64 count = 0;
	int named = 0;

	for (JobStep step : steps_of_job(job))
	{
		if (!step.has_outcome(JobStep::unread) || step_lock(job, step.name, true, &step) != StepLock::locked ||
			!step.has_outcome(JobStep::unread))
			continue;
		step.outcome = step.shown_outcome();
		step_update(step);
		count++;

		/* the rounds of a name are adjacent */
		const char *name = step_name_parse(step.name).base;

		if (strcmp(name, last) != 0 && ++named <= max_names)
			appendStringInfo(names, "%s\"%s\"", named > 1 ? ", " : "", name);
		last = name;
	}
	if (named > max_names)
		appendStringInfo(names, " and %d more", named - max_names);
	return count;
}

/* A signal that is often sent twice must not hide a rare one. Names have no control characters. */
const char *
with_line(std::string_view earlier, const char *names, const core::Uuid &id)
{
	const char *start = psprintf("%s of job ", names);
	const char *lines = psprintf("%s%s", start, uuid_text(id));

	for (int count = 1; !earlier.empty() && count < max_lines;)
	{
		const std::string_view line = {earlier.data(), Min(earlier.find('\n'), earlier.size())};

		earlier.remove_prefix(Min(line.size() + 1, earlier.size()));
		if (line.starts_with(start))
			continue;
		lines = psprintf("%s\n%.*s", lines, (int) line.size(), line.data());
		count++;
	}
	return lines;
}

} // namespace

void
unread_signals_report(const QueueRow *queue, const core::Uuid &id)
{
	const char *earlier = "";
	StringInfoData names;
	ItemPointerData tid;
	IndexScan scan;

	initStringInfo(&names);

	int64 count = take_signals({queue->queue_id, id}, &names);

	if (count == 0)
		return;
	open_counts(&scan, RowExclusiveLock);

	const bool exists = find_and_lock_row(scan.table, scan.index, {queue->queue_id, count_key}, LockTupleExclusive,
										  [&](TupleTableSlot *slot) {
											  tid = slot->tts_tid;
											  count += slot_int8(slot, count_col_signals);
											  earlier = slot_cstring(slot, count_col_latest);
										  });
	const Datum values[count_cols] = {Int64GetDatum(queue->queue_id),
									  Int64GetDatum(count_key),
									  TimestampTzGetDatum(GetCurrentTimestamp()),
									  Int64GetDatum(count),
									  CStringGetTextDatum("count of unread signals"),
									  CStringGetTextDatum(with_line(earlier, names.data, id))};
	const bool nulls[count_cols] = {};

	if (exists)
		update_row(scan.table, tid, count_cols, values, nulls);
	else if (!insert_row_unless_exists(scan.table, count_cols, values, nulls))
		ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE), errmsg("another transaction is counting unread signals")));
	index_scan_close(&scan);
	CommandCounterIncrement();
	ereport(LOG, (errmsg("queen: job %s of queue \"%s\" has ended with unread signals: %s", uuid_text(id), queue->name,
						 names.data)));
}

LocalArray<UnreadSignals>
unread_signals_read()
{
	LocalArray<UnreadSignals> all = {};
	IndexScan scan;

	open_counts(&scan, AccessShareLock);
	for (index_scan_start(&scan, {}); index_scan_next(&scan);)
		if (slot_int8(scan.slot, count_col_key) == count_key)
			all.append({slot_int8(scan.slot, count_col_queue_id), slot_int8(scan.slot, count_col_signals),
						slot_int8(scan.slot, count_col_last_at), slot_cstring(scan.slot, count_col_latest)});
	index_scan_close(&scan);
	return all;
}

} // namespace queen
