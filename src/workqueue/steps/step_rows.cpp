/*
 * step_rows.cpp: rows of queen.job_steps. See step_rows.h.
 *
 * Raises. Locks: the rows that are locked or written, to the end of the transaction. Runs in backends and workers.
 */
#include "workqueue/steps/step_rows.h"

#include "message/printable.h"
#include "server/calls/json_writer.h"
#include "server/calls/uuids.h"
#include "workqueue/steps/step_names.h"

namespace queen
{

namespace
{

constexpr const char *kind_names[] = {"saved", "signal", "sleep", "children", "failure", "marker", "needs", "end"};

struct StepValues
{
	Datum values[step_cols];
	bool nulls[step_cols];
};

StepValues
values_of(const JobStep &step)
{
	const auto text_of = [](const char *value) { return value != nullptr ? CStringGetTextDatum(value) : 0; };
	StepValues row = {{Int64GetDatum(step.job.queue_id), uuid_to_datum(step.job.id), text_of(step.name),
					   text_of(step_kind_name(step.kind)), TimestampTzGetDatum(step.created_at),
					   TimestampTzGetDatum(step.deadline), TimestampTzGetDatum(step.written_at),
					   Int32GetDatum(step.total), Int32GetDatum(step.ended), Int32GetDatum(step.completed),
					   text_of(step.outcome), text_of(step.remark()), step.result}};

	row.nulls[step_col_deadline] = step.deadline == DT_NOEND;
	row.nulls[step_col_written_at] = step.written_at == DT_NOEND;
	for (StepColumn column : {step_col_outcome, step_col_failure, step_col_result})
		row.nulls[column] = row.values[column] == 0;
	return row;
}

/* A count takes longer than a step, so only some names cause one. Rounds have a limit of their own. */
void
check_room(const JobStep &step)
{
	constexpr uint32 names_of_count = 256;
	const JobRef &job = step.job;
	int entries = 0;
	IndexScan scan;

	if (hash_bytes((const unsigned char *) step.name, (int) strlen(step.name)) % names_of_count != 0 ||
		step_name_parse(step.name).round > 1)
		return;
	steps_open(&scan, RowExclusiveLock);
	for (index_scan_start(&scan, {job.queue_id, &job.id}); index_scan_next_entry(&scan, ForwardScanDirection);)
		entries++;
	if (entries >= max_steps && index_count_rows(scan.table, scan.index, {job.queue_id, &job.id}) >= max_steps)
		raise_too_many_steps(job);
	index_scan_close(&scan);
}

/* Has a transaction that the scan's snapshot does not see inserted the step? */
bool
has_arrived(const IndexScan *seen, const JobRef &job, const char *name, bool wait)
{
	return row_has_arrived(seen->table, seen->index, {job.queue_id, &job.id, name_from_cstring(name)}, wait);
}

} // namespace

const char *
step_kind_name(StepKind kind)
{
	return kind_names[(int) kind];
}

void
steps_open(IndexScan *scan, LOCKMODE mode, Snapshot snapshot)
{
	index_scan_open(scan, Table::job_steps, {step_col_queue_id + 1, step_col_job_id + 1, step_col_step + 1}, mode,
					snapshot);
}

JobStep
step_read(TupleTableSlot *slot)
{
	const auto time = [&](int column) { return slot->tts_isnull[column] ? DT_NOEND : slot_int8(slot, column); };
	const auto count = [&](int column) { return DatumGetInt32(slot->tts_values[column]); };
	const char *kind_name = slot_cstring(slot, step_col_kind);
	int kind = (int) StepKind::end;

	slot_getallattrs(slot);
	while (kind > 0 && strcmp(kind_names[kind], kind_name) != 0)
		kind--;

	JobStep step = {{slot_int8(slot, step_col_queue_id), uuid_from_datum(slot_datum(slot, step_col_job_id))},
					slot_cstring(slot, step_col_step),
					(StepKind) kind,
					time(step_col_created_at),
					time(step_col_deadline),
					time(step_col_written_at),
					count(step_col_total),
					count(step_col_ended),
					count(step_col_completed),
					slot_cstring(slot, step_col_outcome),
					nullptr,
					slot->tts_isnull[step_col_result] ? 0 : datumCopy(slot->tts_values[step_col_result], false, -1),
					slot->tts_tid};

	step.set_remark(slot_cstring(slot, step_col_failure));
	return step;
}

bool
step_find(IndexScan *scan, const JobRef &job, const char *name, JobStep *step)
{
	if (!index_scan_first(scan, {job.queue_id, &job.id, name_from_cstring(name)}))
		return false;
	*step = step_read(scan->slot);
	return true;
}

bool
step_look_up(const JobRef &job, const char *name, JobStep *step)
{
	IndexScan scan;

	steps_open(&scan, RowExclusiveLock);

	const bool found = step_find(&scan, job, name, step);

	index_scan_close(&scan);
	return found;
}

bool
step_has_begun(const JobRef &job, const char *name)
{
	IndexScan scan;

	steps_open(&scan, RowExclusiveLock);

	const bool found = has_arrived(&scan, job, name, false);

	index_scan_close(&scan);
	return found;
}

LocalArray<JobStep>
steps_of_job(const JobRef &job)
{
	LocalArray<JobStep> steps = {};
	IndexScan scan;

	steps_open(&scan, AccessShareLock);
	for (index_scan_start(&scan, {job.queue_id, &job.id}); index_scan_next(&scan);)
		if (const JobStep step = step_read(scan.slot); step.kind != StepKind::end)
			steps.append(step);
	index_scan_close(&scan);
	return steps;
}

bool
job_has_unread_signals(const JobRef &job)
{
	bool found = false;
	IndexScan scan;

	steps_open(&scan, AccessShareLock);
	for (index_scan_start(&scan, {job.queue_id, &job.id}); !found && index_scan_next(&scan);)
		found = !slot_attisnull(scan.slot, step_col_outcome + 1) &&
				varlena_bytes(slot_datum(scan.slot, step_col_outcome)) == JobStep::unread;
	index_scan_close(&scan);
	return found;
}

const char *
wait_that_woke(const LocalArray<JobStep> &steps)
{
	const TimestampTz now = GetCurrentTimestamp();
	TimestampTz last_begun = DT_NOBEGIN;
	TimestampTz last_ended = DT_NOBEGIN;
	const char *name = nullptr;

	for (const JobStep &step : steps)
	{
		const TimestampTz ended = Min(step.written_at, step.deadline);

		if (!step.is_reached())
			continue;
		last_begun = Max(last_begun, step.created_at);
		if (step.kind != StepKind::saved && step.kind != StepKind::failure && ended <= now && ended > last_ended)
		{
			last_ended = ended;
			name = step.name;
		}
	}
	return last_begun <= last_ended ? name : nullptr;
}

StepLock
step_lock(const JobRef &job, const char *name, bool wait, JobStep *step)
{
	for (;;)
	{
		StepLock lock = StepLock::busy;
		IndexScan scan;

		CHECK_FOR_INTERRUPTS();
		steps_open(&scan, RowExclusiveLock);
		if (!step_find(&scan, job, name, step))
			lock = has_arrived(&scan, job, name, wait) ? StepLock::busy : StepLock::missing;
		else if (lock_row(scan.table, &step->tid, scan.snapshot, wait) == TM_Ok)
			lock = StepLock::locked;
		index_scan_close(&scan);
		if (lock != StepLock::busy || !wait)
			return lock;
	}
}

bool
step_insert(const JobStep &step)
{
	const StepValues row = values_of(step);

	if (step.kind < StepKind::needs)
		check_room(step);

	Relation table = open_table(Table::job_steps, RowExclusiveLock);
	const bool inserted = insert_row_unless_exists(table, step_cols, row.values, row.nulls);

	table_close(table, NoLock);
	return inserted;
}

void
step_update(const JobStep &step)
{
	const StepValues row = values_of(step);
	Relation table = open_table(Table::job_steps, RowExclusiveLock);

	update_row(table, step.tid, step_cols, row.values, row.nulls);
	table_close(table, NoLock);
}

void
step_time_out_if_due(JobStep *step)
{
	if (step->outcome == nullptr && step->deadline <= GetCurrentTimestamp() &&
		step_lock(step->job, step->name, false, step) == StepLock::locked && step->outcome == nullptr)
	{
		step->write("timed_out");
		step_update(*step);
	}
}

void
raise_too_many_steps(const JobRef &job)
{
	ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
					errmsg("job %s cannot have more than %d steps", uuid_text(job.id), max_steps),
					errhint("Give parts of the work to children, or go on in a new job.")));
}

void
step_check_result(Datum result)
{
	if (result == 0)
		return;
	if (toast_raw_datum_size(result) > max_step_result ||
		printed_size(stored_value(result, ValueForm::jsonb), 8 * max_step_result) > 8 * max_step_result)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("the result of a step, or of a job that others need, must not exceed %zu MB",
							   max_step_result >> 20),
						errhint("Store it in a table, and pass its key.")));
	result_check_printable(result);
}

} // namespace queen
