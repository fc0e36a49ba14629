/*
 * running_job.cpp: the job of a call that has its receipt. See running_job.h.
 *
 * Raises. Locks: waits for the job's row and for a step, up to queen.flush_timeout. Runs in backends.
 */
#include "workqueue/flows/running_job.h"

#include "server/calls/json.h"
#include "server/calls/uuids.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/transactions/timed_wait.h"
#include "workqueue/end/ending.h"
#include "workqueue/end/verdicts.h"
#include "workqueue/steps/step_names.h"
#include "workqueue/rows/progress.h"

namespace queen
{

namespace
{

bool
found(RunningJob *running)
{
	running->job = {running->reader.queue.queue_id, uuid_from_datum(PointerGetDatum(running->message_id))};
	return true;
}

/* The number of attempts goes on, since the history and rollbacks are kept by it. Returns whether the row has changed. */
bool
excuse_earlier_attempts(MessageRow *row)
{
	Jsonb *headers = message_row_headers(row);

	if (row->attempts - 1 <= job_header_count(headers, retries_header))
		return false;
	row->values[message_col_headers] =
		JsonbPGetDatum(jsonb_with(headers, retries_header, psprintf("%d", row->attempts - 1)));
	row->nulls[message_col_headers] = false;
	return true;
}

} // namespace

void
running_job_open(RunningJob *running, FunctionCallInfo fcinfo, const char *function, bool has_step)
{
	guard_write(function);
	check_receipt_right(fcinfo);
	if (PG_ARGISNULL(0) || PG_ARGISNULL(1))
		raise_null_argument(PG_ARGISNULL(0) ? "message_id" : "receipt");
	running->message_id = PG_GETARG_UUID_P(0);
	running->receipt = PG_GETARG_UUID_P(1);
	running->step = has_step ? name_to_cstring(name_argument(fcinfo, 2, "step")) : nullptr;
	receipt_reader_open(&running->reader);
}

bool
running_job_find(RunningJob *running)
{
	return receipt_find(&running->reader, running->message_id, running->receipt) && found(running);
}

bool
running_job_lock(RunningJob *running)
{
	bool is_locked = false;

	/* the server cannot see a deadlock between two connections of one handler */
	if (!within_flush_timeout(
			[&] { is_locked = receipt_lock(&running->reader, running->message_id, running->receipt); }))
		ereport(ERROR,
				(errcode(errcode_flush_timeout),
				 errmsg("job %s is locked, probably by its handler's own transaction", uuid_text(running->message_id)),
				 errdetail("It could not be locked within queen.flush_timeout."),
				 errhint("Make this call in that transaction, or after it has ended.")));
	return is_locked && !delivery_end_if_cancelled(&running->reader) && found(running);
}

void
running_job_go_on(RunningJob *running, bool resets_attempts)
{
	ReceiptReader *reader = &running->reader;
	const MarkKey mark = message_mark(&reader->messages, &reader->row);
	MessageRow row = reader->row;

	row.flow |= flow_has_steps;

	const bool was_interrupted = interruptions_forget(&row);

	if ((resets_attempts && excuse_earlier_attempts(&row)) || was_interrupted || row.flow != reader->row.flow)
		return message_update(&reader->messages, &reader->row, &row, reader->queue.queue_id, false);
	/* scans pass the locked row if its lease ends before our commit; message_leave would wake a consumer for each step */
	scan_mark_note_inserted(&mark, message_key(&row), 0, 0);
}

bool
step_insert_or_lock(JobStep *step)
{
	const JobStep wanted = *step;
	bool inserted = false;
	const auto claim = [&] {
		while (!inserted && step_lock(wanted.job, wanted.name, true, step) == StepLock::missing)
			inserted = step_insert(*step = wanted);
	};

	if (strcmp(wanted.name, needs_step) == 0)
		ereport(ERROR, (errcode(ERRCODE_WRONG_OBJECT_TYPE), errmsg("step name \"%s\" is reserved", needs_step),
						errhint("That step holds the results of the jobs that a job needs. Choose another name.")));
	if (!within_flush_timeout(claim))
		ereport(ERROR, (errcode(errcode_flush_timeout),
						errmsg("could not lock step \"%s\" of job %s within queen.flush_timeout",
							   step_name_shown(wanted.name), uuid_text(wanted.job.id)),
						errdetail("Another open transaction has signalled or awaited it."),
						errhint("Retry the transaction.")));
	if (wanted.kind != (step->kind == StepKind::sleep ? StepKind::signal : step->kind))
		ereport(ERROR, (errcode(ERRCODE_WRONG_OBJECT_TYPE),
						errmsg("step \"%s\" of job %s is of kind \"%s\", not \"%s\"", step_name_shown(wanted.name),
							   uuid_text(wanted.job.id), step_kind_name(step->kind), step_kind_name(wanted.kind)),
						errhint("Give each step of a job a name of its own.")));
	return inserted;
}

} // namespace queen
