/*
 * forget_failure.cpp: queen.forget_failure.
 *
 * Raises. Locks, to the end of the transaction: the job's dead letter, then the failures. Runs in backends.
 */
#include "jobs/steering.h"
#include "server/calls/json_fields.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "workqueue/steps/step_names.h"
#include "workqueue/steps/step_rows.h"

namespace queen
{

namespace
{

int32
forget_failures(const JobRef &job, const char *name)
{
	int32 forgotten = 0;
	IndexScan scan;
	JobStep failure;

	steps_open(&scan, RowExclusiveLock);
	while (step_find(&scan, job, step_name_stored({name, forgotten + 1, true}), &failure))
	{
		delete_row(scan.table, &failure.tid);
		forgotten++;
	}
	index_scan_close(&scan);
	CommandCounterIncrement();
	/* the job is meant to go another way now, also after the failures that stay */
	for (JobStep step : forgotten > 0 && !tables_await_update() ? steps_of_job(job) : LocalArray<JobStep>{})
		if (step.kind == StepKind::failure || step.kind == StepKind::saved)
		{
			step.next = off_the_way;
			step_update(step);
		}
	CommandCounterIncrement();
	return forgotten;
}

} // namespace

/* queen.forget_failure(queue, message_id, step, options) returns integer */
SQL_FUNCTION(queen_forget_failure)
{
	guard_write("queen.forget_failure()");

	const Name queue = queue_argument(fcinfo, Right::admin);
	const core::Uuid id = message_id_argument(fcinfo, 1);
	const char *step = name_to_cstring(name_argument(fcinfo, 2, "step"));
	int32 forgotten = 0;
	JobReader reader;

	check_no_options(fcinfo);
	job_reader_open(&reader, queue, RowExclusiveLock);

	/* the lock keeps the job from running, which would see only some of its failures */
	const Steered verdict = job_steer(&reader, id, [&](const Job *job) {
		if (job->place != JobPlace::dead)
			return Steered::running;
		return job_lock_letter(&reader, job) ? Steered::dead : Steered::moved;
	});

	if (verdict == Steered::dead && reader.has_queue)
		forgotten = forget_failures({reader.queue.queue_id, id}, step);
	job_reader_close(&reader);
	PG_RETURN_INT32(forgotten);
}

} // namespace queen
