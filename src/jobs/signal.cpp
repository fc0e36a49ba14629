/*
 * signal.cpp: queen.signal_job. ../workqueue/flows/README.md has the protocol.
 *
 * Raises. Locks, to the end of the transaction: the step; then, without waiting, the row of a job that waits for it. Runs
 * in backends, at any isolation level.
 */
#include "jobs/steering.h"
#include "queue/node.h"
#include "server/calls/json_fields.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "workqueue/end/waiting_jobs.h"
#include "workqueue/flows/running_job.h"

namespace queen
{

namespace
{

Steered
write_signal(const JobRef &job, const char *name, Datum result)
{
	JobStep step = step_new(job, name, StepKind::signal);
	bool is_late = false;

	step.write("signalled", result);
	if (!step_insert_or_lock(&step))
	{
		if (step.outcome != nullptr)
			return Steered::too_late;
		/* the answer must not depend on whether a consumer has come by */
		is_late = step.deadline <= GetCurrentTimestamp();
		step.write(is_late ? "timed_out" : "signalled", is_late ? 0 : result);
		step_update(step);
	}
	job_resume(job, name);
	return is_late ? Steered::too_late : Steered::signalled;
}

} // namespace

QUEEN_FUNCTION(queen_signal_job)

/* queen.signal_job(queue, message_id, step, result, options) returns text */
Datum
queen_signal_job(PG_FUNCTION_ARGS)
{
	guard_write("queen.signal_job()");

	const Name queue = queue_argument(fcinfo, Right::producer);
	const core::Uuid id = message_id_argument(fcinfo, 1);
	const char *step = name_to_cstring(name_argument(fcinfo, 2, "step"));
	const Datum result = PG_ARGISNULL(3) ? 0 : PG_GETARG_DATUM(3);
	JobReader reader;

	check_no_options(fcinfo);
	step_check_result(result);
	job_reader_open(&reader, queue, RowExclusiveLock);

	const Steered found = job_steer(&reader, id, [&](const Job *job) {
		/* in a cluster, a timer moves with its bucket, and takes only committed signals along */
		if (job->place == JobPlace::timer)
			node_check_bucket(queue, default_partition);
		return job->state > JobState::dead ? Steered::finished : Steered::signalled;
	});

	job_reader_close(&reader);
	if (found != Steered::signalled)
		return steered_datum(found);
	if (!reader.has_queue)
		raise_unknown_queue(queue);
	return steered_datum(write_signal({reader.queue.queue_id, id}, step, result));
}

} // namespace queen
