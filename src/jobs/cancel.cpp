/*
 * cancel.cpp: queen.cancel_job and cancel_jobs. README.md has the protocol.
 *
 * Raises. Locks, to the end of the transaction: a job's row or its note. Never waits for a row of queen.messages. Runs in
 * backends, at any isolation level.
 */
#include "jobs/choice.h"
#include "jobs/steering.h"
#include "server/processes/handler_slots.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/transactions/audit.h"
#include "workqueue/end/compensation.h"
#include "workqueue/end/ending.h"
#include "workqueue/end/history.h"
#include "workqueue/put/key_holder.h"
#include "workqueue/put/survivor.h"
#include "workqueue/steps/news.h"

namespace queen
{

namespace
{

Steered
cancel_occurrence(JobReader *reader, const Job *job)
{
	Occurrence occurrence;
	TimerRow row;

	if (!job_lock_occurrence(reader, job, &occurrence, &row))
		return Steered::moved;
	/* the history needs the content, which is in the rule */
	keyed_row_put(&row, job->message != 0 ? timer_col_message : timer_col_payload,
				  job->message != 0 ? job->message : job->payload);
	keyed_row_put(&row, timer_col_headers, job->headers);
	job_end_delayed(&row, JobEnd::cancelled);
	occurrence_pass(&reader->timers, &row, &occurrence, false);
	return Steered::cancelled;
}

Steered
cancel_timer(JobReader *reader, const Job *job)
{
	TimerRow row;

	if (is_occurrence(job->timer.key))
		return cancel_occurrence(reader, job);
	if (!job_lock_timer(reader, job, &row))
		return Steered::moved;
	job_end_delayed(&row, JobEnd::cancelled);
	timer_delete(&reader->timers, &row);
	return Steered::cancelled;
}

bool
compensates(const Job *job, bool force)
{
	return !force && (job->flow & flow_compensates) != 0;
}

Steered
cancel_letter(JobReader *reader, const Job *job, bool force)
{
	/* the pulse revives it */
	if (compensates(job, force))
	{
		job_note_cancel(reader->queue.log_id, job->id);
		job_news_append({NewsTopic::job_cancelling, {reader->queue.queue_id, job->id}});
		return Steered::cancelling;
	}
	if (!job_lock_letter(reader, job))
		return Steered::moved;
	job_end_dead(&reader->queue, job->slot, JobEnd::cancelled);
	job_delete_letter(reader, job);
	return Steered::cancelled;
}

bool
is_current(const JobReader *reader, const Job *job)
{
	Snapshot latest = register_latest_snapshot();
	const bool visible = table_tuple_satisfies_snapshot(reader->messages.table, job->slot, latest);

	UnregisterSnapshot(latest);
	return visible;
}

void
leave_note(int64 log_id, const Job *job)
{
	TransactionId other;

	if (job_key_user(log_id, job->dedup_hash) != KeyUser::self || !job_note_find_cancel(log_id, job->id, &other) ||
		!TransactionIdIsValid(other))
		return job_note_cancel(log_id, job->id);
	/* the other cancellation may be waiting for our key; if it rolls back, the job ends as replaced */
	job_note_hold(log_id, job->id);
	job_note_add(log_id, job->id, JobNote::replaced);
}

Steered
cancel_message(JobReader *reader, const Job *job, bool force)
{
	const QueueRow *queue = &reader->queue;
	const MessageRow *row = &job->row;
	const bool is_leased = message_is_leased(row, reader->now);

	if (job->state == JobState::replaced)
		return Steered::finished;
	/* a duplicate that this transaction has dropped for the job was given its id */
	successor_forget(job->id);
	if (compensates(job, force) && job->state < JobState::dead && (job->flow & flow_cancelled) != 0)
		return Steered::cancelling;
	if (compensates(job, force) && !is_leased && job->state != JobState::cancelled)
	{
		if (compensation_try_to_begin(&reader->messages, queue, job->slot, reader->snapshot))
		{
			/* or producers would take the locked row for a running job, and drop their duplicates */
			job_note_add(queue->log_id, job->id, JobNote::cancelled);
			return Steered::cancelling;
		}
		if (!row_is_locked(job->slot))
			return Steered::moved;
	}
	/* a worker that has sent its next run would wait for the row while it has the key, which we may want next */
	else if (!is_leased || (force && job_key_user(queue->log_id, job->dedup_hash) != KeyUser::other))
	{
		if (message_delete_unless_locked(&reader->messages, row, reader->snapshot, queue->queue_id))
		{
			MessageRow ended = *row;

			/* a lease that is revoked has not timed out */
			ended.nulls[message_col_receipt] |= is_leased;
			if (is_leased)
				history_add_cancelled(queue, row);
			job_note_add(queue->log_id, job->id, JobNote::cancelled);
			job_end(&reader->messages, queue, &ended, JobEnd::cancelled, job->attempts);
			return Steered::cancelled;
		}
		if (!row_is_locked(job->slot))
			return Steered::moved;
	}
	leave_note(queue->log_id, job);
	/* even if it is only about to ask for compensation */
	if (force && !tables_await_update())
		job_note_add(queue->log_id, job->id, JobNote::forced);
	/* even a job without steps may be about to wait for its first children */
	job_news_append({NewsTopic::job_cancelling, {queue->queue_id, job->id}});
	if (!compensates(job, force))
		handler_note_cancellation(row->tag.worker);
	message_leave(&reader->messages, row, queue->queue_id);
	/* a consumer that has buried the job did so without seeing the note */
	if (job_has_arrived(reader, job->id, JobPlace::dead))
		return Steered::moved;
	/* it may even have been run again since */
	return is_current(reader, job) ? Steered::cancelling : Steered::moved;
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
		return job->place == JobPlace::dead ? cancel_letter(&reader, job, force) : Steered::finished;
	});

	job_reader_close(&reader);
	return verdict;
}

bool
force_argument(FunctionCallInfo fcinfo, int argno)
{
	require_argument(fcinfo, argno, "force");
	return PG_GETARG_BOOL(argno);
}

/* Cancel the jobs that one snapshot selects, wherever each is by the time that its turn comes. */
int64
cancel_chosen(Name queue, const JobChoice *choice, bool force)
{
	JobChoice walked = *choice;
	JobReader reader;
	JobWalk walk;
	int64 count = 0;
	Job job;

	/* only a walk through the ready jobs meets all that await their burial */
	if ((choice->states & state_bit(JobState::dead)) != 0)
		walked.states |= state_bit(JobState::ready) | state_bit(JobState::retrying);
	job_reader_open(&reader, queue, AccessShareLock);
	job_reader_require_queue(&reader);
	job_walk_open(&walk, &reader, &walked);
	while (job_walk_next(&walk, &job))
	{
		if ((choice->states & state_bit(job.state)) == 0)
			continue;

		MemoryContext caller = MemoryContextSwitchTo(walk.per_job);
		const Steered verdict = cancel(queue, job.id, force);

		count += verdict == Steered::cancelled || verdict == Steered::cancelling;
		MemoryContextSwitchTo(caller);
	}
	job_walk_close(&walk);
	job_reader_close(&reader);
	return count;
}

} // namespace

/* queen.cancel_job(queue, message_id, force) returns text */
SQL_FUNCTION(queen_cancel_job)
{
	guard_write("queen.cancel_job()");

	const Name queue = queue_argument(fcinfo, Right::producer);
	const core::Uuid id = message_id_argument(fcinfo, 1);

	return steered_datum(cancel(queue, id, force_argument(fcinfo, 2)));
}

/* queen.cancel_jobs(the arguments of count_jobs, force) returns bigint */
SQL_FUNCTION(queen_cancel_jobs)
{
	guard_write("queen.cancel_jobs()");

	const Name queue = queue_argument(fcinfo, Right::admin);
	JobChoice choice = job_choice_arguments(
		fcinfo, "To cancel all jobs, pass state => 'scheduled, ready, running, retrying, waiting, dead'.");

	if (!PG_ARGISNULL(1) && (choice.states & ~unfinished_states) != 0)
		raise_invalid(errmsg("cannot cancel jobs that have finished"),
					  errhint("Valid states are scheduled, ready, running, retrying, waiting, and dead."));
	choice.states &= unfinished_states;

	const int64 count = cancel_chosen(queue, &choice, force_argument(fcinfo, arg_after_job_choice));

	if (count > 0)
		audit_queue("cancelled jobs of", queue, count);
	return Int64GetDatum(count);
}

} // namespace queen
