/*
 * run_job.cpp: queen.run_job. ../jobs/README.md has the protocol.
 *
 * Raises. Locks, to the end of the transaction: the log, as an enqueue does; for a dead job, the queue's name against an
 * erasure; then the job's rule and row. Never waits for a row of queen.messages. Runs in backends, at any isolation level.
 */
#include "message/erase_lock.h"
#include "jobs/steering.h"
#include "message/entrance.h"
#include "message/job_type.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "timer_store/delayed.h"
#include "workqueue/end/ending.h"
#include "workqueue/put/moves.h"
#include "workqueue/rows/message_content.h"

namespace queen
{

namespace
{

enum Argument : int
{
	arg_delay = 2,
	arg_new_message,
	arg_new_payload,
	arg_new_headers,
	arg_new_priority,
};

/* The state of a call. */
struct Run
{
	Entrance entrance;
	int64 delay;
	WorkMessage correction; /* members that are 0 stay as they are */
	JobReader reader;
	bool has_target;
	PutTarget target;
};

WorkMessage
correction_arguments(FunctionCallInfo fcinfo)
{
	WorkMessage correction = {};

	if (!PG_ARGISNULL(arg_new_message) && !PG_ARGISNULL(arg_new_payload))
		raise_invalid(errmsg("both message and payload are given"), errhint("A job holds either JSON or bytes."));
	correction.raw = !PG_ARGISNULL(arg_new_payload);
	if (!PG_ARGISNULL(arg_new_message) || correction.raw)
		correction.content = PointerGetDatum(PG_GETARG_VARLENA_P(correction.raw ? arg_new_payload : arg_new_message));
	correction.headers = headers_argument(fcinfo, arg_new_headers);
	if (!PG_ARGISNULL(arg_new_priority))
		correction.priority = priority_argument(fcinfo, arg_new_priority);
	return correction;
}

/* A type that only repeats the job's class or task follows a correction of that. */
Jsonb *
retyped(const Job *job, const WorkMessage *message)
{
	Job content = *job;

	content.headers = 0;
	if (!is_same_type(type_in_headers(message->headers), job_type_of(&content)))
		return message->headers;
	return headers_with_type(message->headers, (message->raw ? type_in_payload : type_in_message)(message->content));
}

WorkMessage
corrected(const Run *run, const Job *job)
{
	const WorkMessage *correction = &run->correction;
	WorkMessage message = *correction;
	Jsonb *headers = job->headers != 0 ? DatumGetJsonbP(job->headers) : nullptr;

	message.id = job->id;
	message.dedup_hash = job->dedup_hash;
	message.flow = job->flow;
	if (correction->priority == 0)
		message.priority = job->priority;
	if (correction->content == 0)
	{
		message.is_text = job->message_text != 0;
		message.raw = job->message == 0 && !message.is_text;
		message.content = message.is_text ? job->message_text : message.raw ? job->payload : job->message;
	}
	message.headers = correction->headers != nullptr ? headers_replace(headers, correction->headers) : headers;
	if (correction->content != 0)
		message.headers = retyped(job, &message);
	if (message.content == 0)
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("job has no message"),
						errhint("Pass a message, or remove the job with queen.cancel_job().")));

	/* the original producer does not answer for what somebody else has written */
	const bool is_changed = correction->content != 0 || correction->headers != nullptr;

	message.headers = job_admit(run->entrance, {message.content,
												value_form(message.raw, message.is_text),
												message.headers,
												{},
												is_changed ? JobOrigin::sent : JobOrigin::stored,
												job->dedup_hash != core::Uuid{},
												correction->content == 0});
	return message;
}

/* Call this before deleting the job's old row, because the content may point into its TOAST table. */
void
insert_message(Run *run, const Job *job, int64 ttl)
{
	WorkMessage message = corrected(run, job);

	message.ttl = ttl;
	message.postponed_by = run->delay;
	if (job->place == JobPlace::dead)
		job_move_from_dead(&run->target, message, true);
	else
		job_move_from_timer(&run->target, message);
	message_table_flush(&run->target.messages);
}

Steered
success(const Run *run)
{
	return run->delay > 0 ? Steered::scheduled : Steered::ready;
}

/* A dead job whose needs are not met goes back to waiting for them. */
Steered
revived(Run *run, const Job *job)
{
	Job again;

	if ((job->flow & flow_needs_unmet) == 0)
		return success(run);
	job_reader_refresh(&run->reader);
	if (!job_find(&run->reader, job->id, &again) || again.state < JobState::waiting)
		return success(run);
	return again.state == JobState::waiting ? Steered::waiting : Steered::dead;
}

Steered
run_occurrence(Run *run, const Job *job)
{
	Occurrence occurrence;
	TimerRow row;

	if (!job_lock_occurrence(&run->reader, job, &occurrence, &row))
		return Steered::moved;
	work_dedup_reclaim(&run->target, job->dedup_hash, job->id);
	insert_message(run, job, row.nulls[timer_col_ttl] ? 0 : DatumGetInt64(row.values[timer_col_ttl]));
	occurrence_pass(&run->reader.timers, &row, &occurrence, true);
	return success(run);
}

/* It stays a timer, so that its key still cancels or replaces it. */
void
move_timer(Run *run, const Job *job, TimerRow *row)
{
	const WorkMessage message = corrected(run, job);
	const TimestampTz now = GetCurrentTimestamp();

	keyed_row_put(row, timer_col_deliver_at, TimestampTzGetDatum(now + run->delay));
	keyed_row_put(row, timer_col_updated_at, TimestampTzGetDatum(now));
	row->nulls[timer_col_retry_at] = true;
	delayed_set_content(&run->reader.timers, row, value_form(message.raw, message.is_text), message.content);
	if (message.headers != nullptr)
		keyed_row_put(row, timer_col_headers, PointerGetDatum(message.headers));
	if (run->correction.priority != 0)
		keyed_row_put(row, timer_col_priority, Int16GetDatum(message.priority));
	timer_update(&run->reader.timers, row);
}

Steered
run_timer(Run *run, Job *job)
{
	TimerMessage locked;
	TimerRow row;

	if (!job_lock_timer(&run->reader, job, &row))
		return Steered::moved;
	/* a duplicate may have changed its priority and time to live while we waited */
	timer_message_read(row.values, row.nulls, &locked);
	job->priority = locked.priority;
	if (run->delay > 0)
	{
		move_timer(run, job, &row);
		return Steered::scheduled;
	}
	insert_message(run, job, locked.ttl);
	timer_delete(&run->reader.timers, &row);
	return Steered::ready;
}

Steered
run_letter(Run *run, const Job *job)
{
	/* an erasure passes the messages before the dead letters, so it would miss the job */
	lock_wait(erase_lock_tag(run->reader.tenant, run->reader.name), ShareLock);
	/* it may have been buried while it was being cancelled; a cancellation locks the note before the letter */
	if (const int64 log_id = run->target.queue.log_id;
		job_note_await_cancel(log_id, job->id) && !job_note_spares(log_id, job->id, job->flow))
		return Steered::finished;
	if (!job_lock_letter(&run->reader, job))
		return Steered::moved;
	insert_message(run, job, 0);
	job_delete_letter(&run->reader, job);
	return revived(run, job);
}

void
correct_row(const MessageTable *messages, MessageRow *row, const WorkMessage &message)
{
	row->priority = message.priority;
	if (!message.is_text)
		message_set_content(messages, row, value_form(message.raw), message.content);
	row->values[message_col_headers] = PointerGetDatum(message.headers);
	row->nulls[message_col_headers] = message.headers == nullptr;
}

/* Make the row of a job that is not ready so. */
void
make_ready(Run *run, const Job *job, MessageRow *row)
{
	const JobReader *reader = &run->reader;
	/* it has ended, but no dequeue or cleaner has come by to bury it */
	const bool has_ended = job->state >= JobState::dead;

	job_count_unreported(&reader->queue, &job->row, job->attempts);
	row->nulls[message_col_receipt] = true;
	row->in_flight = !has_ended;
	row->attempts = has_ended ? 0 : job->attempts;
	row->visible_at = message_hidden_until(row, 0);
	if (has_ended)
	{
		row->tag = {};
		if (!row->nulls[message_col_headers])
			row->values[message_col_headers] = JsonbPGetDatum(job_headers_anew(message_row_headers(row)));
		row->nulls[message_col_last_error] = true;
		message_set_expiry(row, expiry_of_new(&reader->queue, 0, reader->now + run->delay));
	}
	/* deliveries that rolled back, and the delay after them, are remembered by the order */
	if (has_ended || job->rollbacks > 0)
	{
		row->order = put_next_order(&run->target) + (row->key_hash != 0 ? keyed_orders : 0);
		row->values[message_col_order] = Int64GetDatum(row->order);
	}
}

/* Hide the row of a job that no consumer has, as queen.postpone does. */
void
postpone(const Run *run, MessageRow *row)
{
	row->nulls[message_col_delivered_at] = true;
	row->returns.requeued = false;
	message_put_off(row, run->delay);
	if (row->expires_at <= row->visible_at)
		raise_invalid(errmsg("job would expire before the delay ends"),
					  errdetail("Its time to live ends at %s.", timestamptz_to_str(row->expires_at)),
					  errhint("Pass a shorter delay."));
}

void
time_out(const QueueRow *queue, const Job *job, MessageRow *row)
{
	const char *name = TextDatumGetCString(row->values[message_col_awaited_step]);
	JobStep step;

	if (step_lock({queue->queue_id, job->id}, name, true, &step) == StepLock::locked)
	{
		if (step.outcome == nullptr)
			step.write("timed_out");
		step.failure = nullptr;
		step_update(step);
	}
	message_end_wait(row, GetCurrentTimestamp());
}

Steered
run_message(Run *run, const Job *job)
{
	const WorkMessage *correction = &run->correction;
	JobReader *reader = &run->reader;
	MessageRow row = job->row;
	/* a job in the delay after a rollback counts as ready, too */
	const bool is_ready = job->state == JobState::ready && (job->rollbacks == 0 || job->run_at <= reader->now);

	/* the answer must not depend on whether the cleanup has come by */
	if (job->state == JobState::expired && job_may_vanish(&reader->queue, &job->row))
		return Steered::finished;
	if (job->state == JobState::running)
		return Steered::running;
	if (job->state == JobState::cancelled || job->state == JobState::replaced)
		return Steered::finished;
	if (is_ready && run->delay == 0 && correction->content == 0 && correction->headers == nullptr &&
		correction->priority == 0)
		return Steered::ready;
	if (!message_lock(&reader->messages, &job->row, reader->snapshot, reader->queue.queue_id, false))
		return row_is_locked(job->slot) ? Steered::running : Steered::moved;
	if (!is_ready)
		work_dedup_reclaim(&run->target, job->dedup_hash, job->id);
	correct_row(&run->reader.messages, &row, corrected(run, job));
	if (job->state == JobState::waiting)
		time_out(&reader->queue, job, &row);
	row.nulls[message_col_awaited_step] = true;
	if (!is_ready || run->delay > 0)
		make_ready(run, job, &row);
	if (run->delay > 0)
		postpone(run, &row);
	if ((row.flow & flow_needs_unmet) != 0)
		message_begin_wait(&row, needs_step, endless_wait);
	message_revise(&reader->messages, &job->row, &row, reader->queue.queue_id);
	if ((row.flow & flow_needs_unmet) != 0)
		job_rejoin_flow({reader->queue.queue_id, job->id}, row.flow, run->delay);
	return revived(run, job);
}

Steered
run_job(Run *run, Job *job)
{
	const JobReader *reader = &run->reader;

	if (job->place > JobPlace::dead)
		return Steered::finished;
	/* only now, so that a wrong id creates no queue; a drop or purge may have come first, so look again */
	if (!run->has_target)
	{
		put_open(&run->target, reader->tenant, reader->name, !reader->has_queue && setting_auto_create);
		run->has_target = true;
		run->entrance.queue = &run->target.queue;
		return Steered::moved;
	}
	if (job->place == JobPlace::timer)
		return is_occurrence(job->timer.key) ? run_occurrence(run, job) : run_timer(run, job);
	return job->place == JobPlace::message ? run_message(run, job) : run_letter(run, job);
}

} // namespace

/* queen.run_job(queue, message_id, delay, message, payload, headers, priority) returns text */
SQL_FUNCTION(queen_run_job)
{
	guard_write("queen.run_job()");

	const Entrance entrance = entrance_of_call(fcinfo, Right::admin);
	const core::Uuid id = message_id_argument(fcinfo, 1);
	Run run = {entrance, postponement_argument(fcinfo, arg_delay), correction_arguments(fcinfo)};

	job_reader_open(&run.reader, entrance.name, RowExclusiveLock);

	const Steered verdict = job_steer(&run.reader, id, [&](Job *job) { return run_job(&run, job); });

	if (run.has_target)
		put_close(&run.target);
	job_reader_close(&run.reader);
	return steered_datum(verdict);
}

} // namespace queen
