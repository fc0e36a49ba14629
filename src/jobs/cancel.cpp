/*
 * cancel.cpp: queen.cancel_job and cancel_jobs. README.md has the protocol.
 *
 * Raises. Locks, to the end of the transaction: a job's row or its note. Never waits for a row of queen.messages. Runs in
 * backends, at any isolation level.
 */
#include "jobs/steering.h"
#include "message/dead_letters.h"
#include "message/filter.h"
#include "server/call_site.h"
#include "server/guards.h"
#include "server/rights.h"
#include "server/uuids.h"
#include "workqueue/ending.h"
#include "workqueue/history.h"

namespace queen
{

namespace
{

Steered
cancel_timer(JobReader *reader, const Job *job)
{
	TimerRow row;

	/* it would come back when its rule is declared again, or checked after a restart */
	if (is_occurrence(job->timer.key))
		return Steered::recurring;
	if (!job_lock_timer(reader, job, &row))
		return Steered::moved;
	job_end_delayed(&row, JobEnd::cancelled);
	/* that leaves out timers with keys of their own, which queen.cancel() and schedule() end all the time */
	if (strcmp(name_to_cstring(job->timer.key), uuid_text(job->id)) != 0)
		history_add_delayed(&reader->queue, &row, job_state_name(JobState::cancelled));
	timer_delete(&reader->timers, &row);
	return Steered::cancelled;
}

Steered
cancel_letter(JobReader *reader, const Job *job)
{
	if (!job_lock_letter(reader, job))
		return Steered::moved;
	history_add_letter(&reader->queue, job->slot, job_state_name(JobState::cancelled));
	delete_row(reader->dead, &job->slot->tts_tid);
	return Steered::cancelled;
}

Steered
cancel_message(JobReader *reader, const Job *job, bool force)
{
	const QueueRow *queue = &reader->queue;
	const MessageRow *row = &job->row;

	if (job->state == JobState::replaced)
		return Steered::finished;
	if (force || !message_is_leased(row, reader->now))
	{
		if (message_delete_unless_locked(&reader->messages, row, reader->snapshot, queue->queue_id))
		{
			/* or producers would take the locked row for a running job, and drop their duplicates */
			job_note_add(queue->log_id, job->id, JobNote::cancelled);
			job_end(&reader->messages, queue, row, JobEnd::cancelled, job->attempts);
			return Steered::cancelled;
		}
		if (!row_is_locked(job->slot))
			return Steered::moved;
	}
	job_note_cancel(queue->log_id, job->id);
	message_leave(&reader->messages, row, queue->queue_id);
	/* a consumer that has buried the job did so without seeing the note */
	return job_has_arrived(reader, job->id, JobPlace::dead) ? Steered::moved : Steered::cancelling;
}

Steered
cancel(Name queue, const core::Uuid &id, bool force)
{
	JobReader reader;

	job_reader_open(&reader, queue, RowExclusiveLock);

	const Steered verdict = job_steer(&reader, id, [&](const Job *job) {
		if (job->place == JobPlace::timer)
			return cancel_timer(&reader, job);
		if (job->place == JobPlace::message)
			return cancel_message(&reader, job, force);
		return job->place == JobPlace::dead ? cancel_letter(&reader, job) : Steered::finished;
	});

	job_reader_close(&reader);
	return verdict;
}

bool
force_argument(FunctionCallInfo fcinfo, int argno)
{
	if (PG_ARGISNULL(argno))
		raise_null_argument("force");
	return PG_GETARG_BOOL(argno);
}

/* A call of cancel_jobs. */
struct Cancellation
{
	JobReader reader; /* selects the jobs; each is then cancelled wherever it is by that time */
	bool has_state;
	JobState state;
	Filter filter;
	bool force;
	MemoryContext per_job;
	int64 count;
};

JobState
state_argument(FunctionCallInfo fcinfo, int argno)
{
	const char *given = text_to_cstring(PG_GETARG_TEXT_PP(argno));

	for (int state = 0; state <= (int) JobState::dead; state++)
		if (strcmp(given, job_state_name((JobState) state)) == 0)
			return (JobState) state;
	ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("cannot cancel jobs in state \"%s\"", given),
					errhint("Valid states are scheduled, ready, running, retrying, and dead.")));
	pg_unreachable();
}

bool
is_selected(const Cancellation *call, const Job *job)
{
	constexpr PartColumns columns = {no_column, no_column, 0, 1};
	const Datum values[] = {job->message, job->headers};
	const bool nulls[] = {job->message == 0, job->headers == 0};

	return (!call->has_state || job->state == call->state) && filter_match_row(&call->filter, &columns, values, nulls);
}

void
cancel_if_selected(Cancellation *call, JobPlace place, TupleTableSlot *slot)
{
	MemoryContext caller = MemoryContextSwitchTo(call->per_job);
	Job job;

	CHECK_FOR_INTERRUPTS();
	if (job_read(&call->reader, place, slot, &job) && is_selected(call, &job))
	{
		const Steered verdict = cancel(call->reader.name, job.id, call->force);

		call->count += verdict == Steered::cancelled || verdict == Steered::cancelling;
	}
	MemoryContextSwitchTo(caller);
	MemoryContextReset(call->per_job);
}

void
cancel_timers(Cancellation *call)
{
	const JobReader *reader = &call->reader;
	IndexScan scan;

	named_scan_start(&scan, &reader->timers, reader->snapshot, reader->tenant, reader->name, first_timer_key);
	while (index_scan_next(&scan))
		cancel_if_selected(call, JobPlace::timer, scan.slot);
	index_scan_close(&scan);
}

void
cancel_messages(Cancellation *call, MarkedIndex index)
{
	const JobReader *reader = &call->reader;
	IndexScan scan;

	message_scan_open(&scan, &reader->messages, index, reader->snapshot);
	message_scan_start(&scan, index, reader->queue.log_id, 0, 0);
	while (index_scan_next(&scan))
		cancel_if_selected(call, JobPlace::message, scan.slot);
	index_scan_close(&scan);
}

/* This scan has a later snapshot, so it also finds jobs that have died during the call. */
void
cancel_letters(Cancellation *call)
{
	const JobReader *reader = &call->reader;
	const DeadChoice choice = {
		.queue_id = reader->queue.queue_id, .tenant = reader->tenant, .queue = reader->name, .after = PG_INT64_MIN};
	DeadScan scan;

	dead_scan_open(&scan, &choice, RowExclusiveLock);
	while (dead_scan_next(&scan))
		cancel_if_selected(call, JobPlace::dead, scan.slot);
	dead_scan_close(&scan);
}

} // namespace

QUEEN_FUNCTION(queen_cancel_job)
QUEEN_FUNCTION(queen_cancel_jobs)

/* queen.cancel_job(queue, message_id, force) returns text */
Datum
queen_cancel_job(PG_FUNCTION_ARGS)
{
	guard_write("queen.cancel_job()");

	const Name queue = queue_argument(fcinfo, Right::producer);
	const core::Uuid id = message_id_argument(fcinfo, 1);

	return steered_datum(cancel(queue, id, force_argument(fcinfo, 2)));
}

/* queen.cancel_jobs(queue, state, key, containing, headers, matching, vars, force) returns bigint */
Datum
queen_cancel_jobs(PG_FUNCTION_ARGS)
{
	constexpr const char *hint = "To remove all jobs, call queen.purge_queue() and cancel those in state scheduled.";
	Cancellation call = {};

	guard_write("queen.cancel_jobs()");

	const Name queue = queue_argument(fcinfo, Right::admin);

	call.has_state = has_filter(fcinfo, 1, "state");
	if (call.has_state)
		call.state = state_argument(fcinfo, 1);
	call.filter = filter_arguments(
		fcinfo, {.key = 2, .containing = 3, .headers = 4, .matching = 5, .vars = 6, .everything_hint = hint});
	if (!call.has_state && !call.filter.is_given)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("neither a state nor a filter is given"),
						errhint("%s", hint)));
	call.force = force_argument(fcinfo, 7);
	call.per_job = AllocSetContextCreate(CurrentMemoryContext, "queen cancel_jobs", ALLOCSET_DEFAULT_SIZES);
	job_reader_open(&call.reader, queue, RowExclusiveLock);
	job_reader_require_queue(&call.reader);
	if (!call.has_state || call.state == JobState::scheduled)
		cancel_timers(&call);
	/* a postponed job is scheduled, but in flight; jobs of all other states can be in either index */
	if (call.reader.has_queue && !(call.has_state && call.state == JobState::scheduled))
		cancel_messages(&call, MarkedIndex::ready);
	if (call.reader.has_queue)
		cancel_messages(&call, MarkedIndex::in_flight);
	if (!call.has_state || call.state == JobState::dead)
		cancel_letters(&call);
	job_reader_close(&call.reader);
	MemoryContextDelete(call.per_job);
	return Int64GetDatum(call.count);
}

} // namespace queen
