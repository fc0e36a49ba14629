/*
 * signal.cpp: queen.signal_job and signal_by_key. ../workqueue/flows/README.md has the protocol.
 *
 * Raises. Locks, to the end of the transaction: the step; then, without waiting, the row of a job that waits for it. Runs
 * in backends, at any isolation level.
 */

#include "jobs/bare_keys.h"
#include "jobs/steering.h"
#include "queue/node.h"
#include "server/calls/json_fields.h"
#include "server/calls/uuids.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "workqueue/end/waiting_jobs.h"
#include "workqueue/flows/running_job.h"
#include "workqueue/put/dedup.h"
#include "workqueue/put/key_holder.h"
#include "workqueue/rows/job_notes.h"
#include "workqueue/steps/step_names.h"

namespace queen
{

namespace
{

/* The arguments that both functions have. */
struct Signal
{
	const char *step;
	Datum result;
	bool is_kept;
	bool missing_ok;
};

Signal
signal_arguments(FunctionCallInfo fcinfo)
{
	constexpr JsonField fields[] = {{"keep", BOOLOID}, {"missing_ok", BOOLOID}};
	Signal signal = {name_to_cstring(name_argument(fcinfo, 2, "step")), PG_ARGISNULL(3) ? 0 : PG_GETARG_DATUM(3)};
	NullableDatum options[std::size(fields)];

	json_object_read(json_field_jsonb(fcinfo->args[4]), "options", fields, options, "option");
	signal.is_kept = json_option_flag(options[0]);
	signal.missing_ok = json_option_flag(options[1]);
	step_check_result(signal.result);
	return signal;
}

/* Another kind of step has not, so that the signal is refused. Its row stays unlocked, since the job may have it. */
bool
has_ended(IndexScan *scan, const JobRef &job, const char *name, int32 round)
{
	JobStep step;

	return step_find(scan, job, step_name_stored({name, round}), &step) && step.outcome != nullptr &&
		   (step.kind == StepKind::signal || step.kind == StepKind::sleep);
}

/* A job may have had thousands of these signals, so bisect. */
int32
first_open_round(const JobRef &job, const char *name)
{
	int32 low = 1;
	IndexScan scan;

	steps_open(&scan, RowExclusiveLock);
	for (int32 high = has_ended(&scan, job, name, low) ? max_steps + 1 : low; low < high;)
		if (const int32 middle = (low + high) / 2; has_ended(&scan, job, name, middle))
			low = middle + 1;
		else
			high = middle;
	index_scan_close(&scan);
	return low;
}

/* Returns too_late if this wait has ended, and absent if it has not begun and the signal must not be kept for it. */
Steered
write_signal(const JobRef &job, const Signal &signal, int32 round, bool job_waits)
{
	JobStep step = step_new(job, step_name_stored({signal.step, round}), StepKind::signal);
	Steered verdict = round == 1 ? Steered::signalled : Steered::kept;
	const char *unread = tables_await_update() ? "signalled" : JobStep::unread;

	if (round > 1 && !signal.is_kept && !step_has_begun(job, step.name))
		return Steered::absent;
	if (round > max_steps)
		raise_too_many_steps(job);
	step.write(unread, signal.result);
	step.created_at = step.written_at;
	if (!step_insert_or_lock(&step))
	{
		if (step.outcome != nullptr)
			return Steered::too_late;

		/* the answer must not depend on whether a consumer has come by */
		const bool is_late = step.deadline <= GetCurrentTimestamp();

		verdict = is_late ? Steered::too_late : Steered::signalled;
		/* one that ends a wait counts as read, which saves the job a write */
		step.write(is_late ? "timed_out" : job_waits ? "signalled" : unread, is_late ? 0 : signal.result);
		step_update(step);
	}
	job_resume(job, step.name);
	return verdict;
}

/* After a deployment has renamed a signal, the job would otherwise wait for the old name without a word. */
void
notice_other_wait(const JobRef &job, const char *awaited, const char *sent)
{
	static constinit bool has_noticed = false;

	if (JobStep step; step_look_up(job, awaited, &step) && step.kind == StepKind::signal && step.outcome == nullptr &&
					  !std::exchange(has_noticed, true))
		ereport(NOTICE, (errmsg("the job waits for the signal \"%s\", not \"%s\"", step_name_shown(awaited), sent),
						 errdetail("The signal is kept, and the job goes on waiting."),
						 errhint("Any signal wakes a job that has begun its wait without \"wake_on\": \"step\".")));
}

/* Closes the reader. */
Steered
send_signal(JobReader *reader, const core::Uuid &id, const Signal &signal)
{
	const char *awaited = nullptr;
	bool job_waits = false;
	Steered verdict = job_steer(reader, id, [&](const Job *job) {
		/* in a cluster, a timer moves with its bucket, and takes only committed signals along */
		if (job->place == JobPlace::timer)
			node_check_bucket(reader->name, default_partition);
		job_waits = job->state == JobState::waiting;
		if (job_waits && (job->flow & flow_wakes_on_any) == 0)
			awaited = TextDatumGetCString(job->row.values[message_col_awaited_step]);
		return job->state > JobState::dead ? Steered::finished : Steered::too_late;
	});

	job_reader_close(reader);
	if (verdict != Steered::too_late)
		return verdict;
	if (!reader->has_queue)
		raise_unknown_queue(reader->name);

	const JobRef job = {reader->queue.queue_id, id};

	for (int32 round = first_open_round(job, signal.step); verdict == Steered::too_late; round++)
		verdict = write_signal(job, signal, round, job_waits);
	if (verdict == Steered::signalled && awaited != nullptr)
		notice_other_wait(job, awaited, signal.step);
	return verdict == Steered::absent ? Steered::too_late : verdict;
}

/* A sender that is early, or has the wrong job, must not take its signal for delivered. */
Datum
signal_answer(Steered verdict, const Signal &signal, Name queue, const char *job)
{
	if (verdict == Steered::absent && !signal.missing_ok)
		ereport(
			ERROR,
			(errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("queue \"%s\" has no job %s", name_to_cstring(queue), job),
			 errdetail("The job has not been enqueued yet, or it has ended."),
			 errhint("Send the signal again later. To drop it instead, pass options => '{\"missing_ok\": true}'.")));
	return steered_datum(verdict);
}

/* A webhook may overtake the commit of its order, so wait for a transaction that is adding the key. */
bool
find_key_holder(JobReader *reader, Name dedup_key, core::Uuid *id)
{
	const core::Uuid hash = dedup_hash_of(dedup_key);
	bool found = false;
	const auto find = [&] {
		for (bool is_open = true; is_open;)
		{
			IndexScan keys;
			IndexScan scan;

			index_scan_open(&keys, Table::job_keys, {job_key_col_log_id + 1, job_key_col_hash + 1}, RowExclusiveLock);
			index_scan_open_dirty(&scan, keys.table, keys.index);
			found = index_scan_first(&scan, {reader->queue.log_id, &hash});
			is_open = found && (TransactionIdIsValid(scan.dirty.xmin) || TransactionIdIsValid(scan.dirty.xmax));
			if (is_open)
				wait_for_row_owner(&scan);
			else if (found)
				*id = job_key_read(scan.slot).id;
			index_scan_close(&scan);
			index_scan_close(&keys);
		}
	};

	job_reader_require_queue(reader);
	if (reader->has_queue && !within_flush_timeout(find))
		raise_dedup_key_locked(dedup_key, reader->queue.name);
	if (JobKey bare; !found && reader->has_queue && bare_key_find(&reader->queue, dedup_key, {}, &bare))
	{
		*id = bare.id;
		return true;
	}
	return found;
}

} // namespace

/* queen.signal_job(queue, message_id, step, result, options) returns text */
SQL_FUNCTION(queen_signal_job)
{
	guard_write("queen.signal_job()");

	const Name queue = queue_argument(fcinfo, Right::producer);
	const core::Uuid id = message_id_argument(fcinfo, 1);
	const Signal signal = signal_arguments(fcinfo);
	JobReader reader;

	job_reader_open(&reader, queue, RowExclusiveLock);
	return signal_answer(send_signal(&reader, id, signal), signal, queue, uuid_text(id));
}

/* queen.signal_by_key(queue, dedup_key, step, result, options) returns text */
SQL_FUNCTION(queen_signal_by_key)
{
	guard_write("queen.signal_by_key()");

	const Name queue = queue_argument(fcinfo, Right::producer);
	const Name dedup_key = name_argument(fcinfo, 1, "dedup_key");
	const Signal signal = signal_arguments(fcinfo);
	Steered verdict = Steered::absent;
	JobReader reader;
	core::Uuid id;

	job_reader_open(&reader, queue, RowExclusiveLock);
	if (find_key_holder(&reader, dedup_key, &id))
	{
		job_reader_refresh(&reader);
		verdict = send_signal(&reader, id, signal);
	}
	else
		job_reader_close(&reader);
	return signal_answer(verdict, signal, queue, psprintf("with dedup_key \"%s\"", name_to_cstring(dedup_key)));
}

} // namespace queen
