/*
 * waiting_jobs.cpp: ending a job's wait for a step. See waiting_jobs.h.
 *
 * Raises. Locks: the step and the job's row. Only the last two functions wait, for the step. Runs in backends and workers.
 */
#include "workqueue/end/waiting_jobs.h"

#include "queue/node.h"
#include "workqueue/end/ending.h"
#include "workqueue/steps/news.h"

namespace queen
{

namespace
{

void
wake(MessageTable *messages, const QueueRow *queue, const MessageRow *before, const JobStep &step)
{
	const TimestampTz now = GetCurrentTimestamp();
	const bool is_delayed = step.kind == StepKind::needs && step.deadline != DT_NOEND && step.deadline > now;
	MessageRow row = *before;

	message_end_wait(&row, now);
	if (is_delayed)
		message_put_off(&row, step.deadline - now);
	else if (step.kind == StepKind::needs && row.attempts == 0 && row.nulls[message_col_last_error])
	{
		/* its old place is below the mark, among the entries that a held snapshot keeps */
		row.in_flight = false;
		row.order = next_id(Sequence::message_orders) + (row.key_hash != 0 ? keyed_orders : 0);
		row.values[message_col_order] = Int64GetDatum(row.order);
	}
	message_revise(messages, before, &row, queue->queue_id);
	node_note_work(&queue->tenant, name_from_cstring(queue->name));
}

void
bury(MessageTable *messages, const QueueRow *queue, MessageRow row, JobStep step)
{
	message_delete(messages, &row, queue->queue_id);
	row.values[message_col_last_error] = CStringGetTextDatum(step.failure);
	row.nulls[message_col_last_error] = false;
	job_end(messages, queue, &row, JobEnd::failed, row.attempts);
	step.failure = "";
	step_update(step);
}

bool
resume_row(MessageTable *messages, const IndexScan *scan, const JobRef &job, const char *wanted)
{
	const TimestampTz now = GetCurrentTimestamp();
	MessageRow row;
	QueueRow queue;
	JobStep step;

	message_row_read(scan->slot, &row);
	if (!message_is_waiting(&row, now) || !queue_find_by_log(row.log_id, &queue) || queue.queue_id != job.queue_id)
		return true;

	const bool wakes_on_any = (row.flow & flow_wakes_on_any) != 0;
	const char *awaited = TextDatumGetCString(row.values[message_col_awaited_step]);
	const char *name = wanted != nullptr ? wanted : awaited;

	if (!wakes_on_any && strcmp(name, awaited) != 0)
		return true;
	if (const StepLock lock = step_lock(job, name, false, &step); lock != StepLock::locked)
		return lock == StepLock::missing;
	/* without a name, only the job itself can tell whether one of its other waits has ended */
	if ((step.outcome == nullptr && !step.dooms_job() && !(wakes_on_any && wanted == nullptr)) || row.expires_at <= now)
		return true;
	if (!message_lock(messages, &row, scan->snapshot, queue.queue_id, false))
		return false;
	/* it may never wait for that step */
	if (step.dooms_job() && strcmp(name, awaited) == 0)
		bury(messages, &queue, row, step);
	else
		wake(messages, &queue, &row, step);
	return true;
}

/* The step for whose failure the job was buried, or null. */
const char *
failed_step_of(const JobRef &job)
{
	const char *name = nullptr;
	IndexScan scan;

	steps_open(&scan, RowExclusiveLock);
	for (index_scan_start(&scan, {job.queue_id, &job.id}); name == nullptr && index_scan_next(&scan);)
		if (const JobStep step = step_read(scan.slot); step.failure != nullptr && !step.dooms_job())
			name = step.name;
	index_scan_close(&scan);
	return name;
}

} // namespace

bool
job_try_resume(const JobRef &job, const char *step)
{
	MessageTable messages;
	IndexScan scan;

	message_table_open(&messages, RowExclusiveLock);
	message_scan_open(&scan, &messages, MarkedIndex::none, nullptr);
	PushActiveSnapshot(scan.snapshot);

	const bool done = !index_scan_first(&scan, {&job.id}) || resume_row(&messages, &scan, job, step);

	PopActiveSnapshot();
	index_scan_close(&scan);
	message_table_close(&messages);
	return done;
}

void
job_resume(const JobRef &job, const char *step)
{
	if (!job_try_resume(job, step))
		job_news_append({NewsTopic::step_changed, job, {}, step});
}

bool
job_has_lost_need(const JobRef &job)
{
	return failed_step_of(job) != nullptr;
}

void
job_keep_lost_need(const JobRef &job)
{
	JobStep step;

	if (const char *name = failed_step_of(job);
		name != nullptr && step_lock(job, name, true, &step) == StepLock::locked)
	{
		step.failure = "a job that it needs will never complete";
		step_update(step);
	}
}

void
job_rejoin_flow(const JobRef &job, int16 flow, int64 delay)
{
	JobStep step;

	if ((flow & flow_is_needed) != 0)
		job_news_append({NewsTopic::need_changed, job});
	if (const char *name = failed_step_of(job);
		name != nullptr && step_lock(job, name, true, &step) == StepLock::locked)
	{
		step.failure = nullptr;
		step_update(step);
	}
	if ((flow & flow_needs_unmet) == 0)
		return;
	if (delay > 0 && step_lock(job, needs_step, true, &step) == StepLock::locked)
	{
		step.deadline = GetCurrentTimestamp() + delay;
		step_update(step);
	}
	job_resume(job, needs_step);
}

} // namespace queen
