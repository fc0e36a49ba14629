/*
 * wait_job.cpp: CALL queen.wait_job().
 *
 * Raises. Commits after each look, and sleeps without a snapshot or a lock. Runs in backends, also on a standby.
 */
#include "jobs/reader.h"
#include "message/awaited_queues.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/clock.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/transactions/shared_flush.h"
#include "wakeup/waiting.h"
#include "workqueue/end/history.h"
#include "workqueue/steps/news.h"

namespace queen
{

namespace
{

/* The state of a call. */
struct JobWatch
{
	Name queue;
	core::Uuid id;
	MemoryContext context;
	TupleDesc type;
	Datum answer; /* of the last look */
};

/* A producer may pass the id on before it commits. */
bool
is_arriving(const JobReader *reader, const core::Uuid &id)
{
	const auto is_in = [&](Relation table, Relation by_id) {
		IndexScan scan;

		index_scan_open_dirty(&scan, table, by_id);

		const bool found =
			index_scan_first(&scan, {&id}) && !table_tuple_satisfies_snapshot(table, scan.slot, reader->snapshot);

		index_scan_close(&scan);
		return found;
	};

	return is_in(reader->timers.table, reader->timers_by_id) || is_in(reader->messages.table, reader->messages.by_id);
}

void
set_answer(JobWatch *watch, std::initializer_list<Cell> cells)
{
	const Datum row = make_row(watch->type, cells);
	MemoryContext caller = MemoryContextSwitchTo(watch->context);

	if (watch->answer != 0)
		pfree(DatumGetPointer(watch->answer));
	watch->answer = datumCopy(row, false, -1);
	MemoryContextSwitchTo(caller);
}

WaitLook
look(JobWatch *watch, JobReader *reader)
{
	Job job;

	if (job_find(reader, watch->id, &job))
	{
		/* nobody announces that a last attempt has timed out, or that a job has expired */
		const TimestampTz next = job.state == JobState::running ? job.visible_until : job.expires_at;

		set_answer(watch, {job_state_name(job.state),
						   job.place == JobPlace::finished ? slot_cell(job.slot, finished_col_result) : nullptr,
						   datum_cell(job.last_error, job.last_error == 0)});
		return {job.state >= JobState::dead, monotonic_time(next)};
	}
	set_answer(watch, {"absent"});
	if (is_arriving(reader, watch->id))
		return {false, core::never};
	job_reader_require_queue(reader);
	if (!keeps_history(&reader->queue))
		ereport(NOTICE,
				(errmsg("queue \"%s\" does not keep finished jobs or their results", name_to_cstring(watch->queue)),
				 errhint("Set the queue's option keep_finished.")));
	return {true, core::never};
}

WaitLook
look_and_commit(void *arg)
{
	auto *watch = (JobWatch *) arg;
	JobReader reader;

	transaction_clock_start();
	job_end_listen(watch->id);
	PushActiveSnapshot(GetTransactionSnapshot());
	job_reader_open(&reader, watch->queue, AccessShareLock);

	const WaitLook found = look(watch, &reader);

	job_reader_close(&reader);
	PopActiveSnapshot();
	SPI_commit();
	transaction_clock_stop();
	return found;
}

} // namespace

/* CALL queen.wait_job(queue, message_id, timeout, options, INOUT state, INOUT result, INOUT last_error) */
SQL_FUNCTION(queen_wait_job)
{
	guard_procedure(fcinfo, "queen.wait_job()", "It commits before it sleeps: CALL it on its own.");

	JobWatch watch = {queue_argument(fcinfo, Right::producer), message_id_argument(fcinfo, 1), CurrentMemoryContext,
					  result_row_type(fcinfo)};
	const WaitCalls calls = {look_and_commit, &watch, false, watch.queue};

	require_argument(fcinfo, 2, "timeout");
	json_object_read(json_field_jsonb(fcinfo->args[3]), "options", {}, nullptr, "option");

	const int64 timeout = interval_argument(fcinfo, 2, "timeout", 0, max_wait);

	queue_note_awaited(watch.queue, timeout);
	(void) SPI_connect_ext(SPI_OPT_NONATOMIC);
	(void) wait_for_work(&calls, timeout);
	flush_commits_of_others();
	transaction_clock_start();
	SPI_finish();
	return watch.answer;
}

} // namespace queen
