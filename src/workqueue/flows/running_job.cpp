/*
 * running_job.cpp: the job of a call that has its receipt. See running_job.h.
 *
 * Raises. Locks: waits for the job's row and for a step, up to queen.flush_timeout. Runs in backends.
 */
#include "workqueue/flows/running_job.h"

#include "server/calls/uuids.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/transactions/timed_wait.h"
#include "workqueue/end/compensation.h"
#include "workqueue/end/ending.h"
#include "workqueue/end/verdicts.h"
#include "workqueue/flows/step_watch.h"
#include "workqueue/rows/progress.h"
#include "workqueue/steps/news.h"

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

/* The reader goes on with the new version. */
void
replace_row(RunningJob *running, MessageRow *row)
{
	ReceiptReader *reader = &running->reader;

	row->flow |= flow_has_steps;
	message_update(&reader->messages, &reader->row, row, reader->queue.queue_id, false);
	if (!receipt_lock(reader, running->message_id, running->receipt))
		raise_receipt_lost(running->message_id);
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
running_job_lock(RunningJob *running, bool compensates)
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
	/* a handler's EXCEPTION block may have undone the request */
	compensates = step_watch_compensates(running->message_id, compensates);
	if (is_locked && compensates && (running->reader.row.flow & flow_compensates) == 0)
	{
		MessageRow row = running->reader.row;

		/* the library of 1.4 would end the job without that */
		if (tables_await_update())
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("the option \"cancellable\" needs version 2.0 of the extension"),
							errhint("Run ALTER EXTENSION queen UPDATE.")));
		row.flow |= flow_compensates;
		step_watch_ignore_cancellations();
		replace_row(running, &row);
	}
	return is_locked && !delivery_end_if_cancelled(&running->reader) && found(running);
}

bool
running_job_is_cancelled(const RunningJob *running)
{
	const ReceiptReader *reader = &running->reader;

	return (reader->row.flow & flow_cancelled) != 0 ||
		   job_note_claim(&reader->messages, reader->scan.slot) == JobClaim::compensation;
}

void
running_job_begin_compensation(RunningJob *running)
{
	MessageRow row = running->reader.row;

	job_news_append({NewsTopic::job_cancelled, running->job});
	if ((row.flow & flow_is_compensating) != 0)
		return;
	step_watch_note_cancellation(running->job);
	row.flow |= flow_is_compensating;
	(void) job_restart_attempts(&row, row.attempts - 1);
	compensation_mark(&row, row.attempts - 1);
	replace_row(running, &row);
}

bool
running_job_limit_attempts(RunningJob *running, int32 max_attempts, bool is_anew)
{
	MessageRow row = running->reader.row;

	is_anew |= job_header_count(message_row_headers(&row), step_attempts_header) == 0;
	if (job_restart_attempts(&row, is_anew ? row.attempts - 1 : 0, max_attempts))
		replace_row(running, &row);
	return is_anew;
}

void
running_job_end_limit(RunningJob *running)
{
	MessageRow row = running->reader.row;

	if (job_header_count(message_row_headers(&row), step_attempts_header) != 0 &&
		job_restart_attempts(&row, row.attempts - 1))
		replace_row(running, &row);
}

void
running_job_note_steps(RunningJob *running)
{
	if (MessageRow row = running->reader.row; (row.flow & flow_has_steps) == 0)
		replace_row(running, &row);
}

void
running_job_go_on(RunningJob *running, bool resets_attempts)
{
	ReceiptReader *reader = &running->reader;
	const MarkKey mark = message_mark(&reader->messages, &reader->row);
	MessageRow row = reader->row;

	row.flow |= flow_has_steps;

	const bool was_interrupted = interruptions_forget(&row);

	if ((resets_attempts && job_restart_attempts(&row, row.attempts - 1)) || was_interrupted ||
		row.flow != reader->row.flow)
		return message_update(&reader->messages, &reader->row, &row, reader->queue.queue_id, false);
	/* scans pass the locked row if its lease ends before our commit; message_leave would wake a consumer for each step */
	scan_mark_note_inserted(&mark, message_key(&row), 0, 0);
}

void
step_check_name(const char *step)
{
	if (strcmp(step, needs_step) == 0)
		ereport(ERROR, (errcode(ERRCODE_WRONG_OBJECT_TYPE), errmsg("step name \"%s\" is reserved", needs_step),
						errhint("That step holds the results of the jobs that a job needs. Choose another name.")));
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

	step_check_name(wanted.name);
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
