/*
 * job_finder.cpp: where jobs are. See job_finder.h.
 *
 * Raises. Locks: only tables. Runs in backends and workers, also on a standby.
 */
#include "workqueue/flows/job_finder.h"

#include "message/dead_letters.h"
#include "server/tables/rewrites.h"
#include "workqueue/end/history.h"

namespace queen
{

void
job_finder_open(JobFinder *finder)
{
	finder->context = CurrentMemoryContext;
	finder->snapshot = register_snapshot_for(
		{Table::queues, Table::dead_letters, Table::messages, Table::job_steps, Table::job_links});
	steps_open(&finder->steps, AccessShareLock, finder->snapshot);
	index_scan_open(&finder->messages, Table::messages, {message_col_id + 1}, AccessShareLock, finder->snapshot);
	index_scan_open(&finder->letters, Table::dead_letters, {dead_col_message_id + 1}, AccessShareLock, finder->snapshot,
					false);
	finder->queues.create("queen queues of flows");
}

void
job_finder_close(JobFinder *finder)
{
	finder->queues.destroy();
	for (IndexScan *scan : {&finder->letters, &finder->messages, &finder->steps})
		index_scan_close(scan);
	UnregisterSnapshot(finder->snapshot);
}

const QueueRow *
job_finder_queue(JobFinder *finder, int64 queue_id)
{
	JobFinder::KnownQueue *known = finder->queues.find(queue_id);

	if (known == nullptr)
	{
		MemoryContext caller = MemoryContextSwitchTo(finder->context);
		const auto read = [&](TupleTableSlot *slot) { queue_row_from_slot(slot, &known->row); };

		/* by the snapshot, or a later purge would seem to have removed a job that had ended before it */
		known = finder->queues.enter(queue_id);
		known->exists =
			find_row(Table::queues, {queue_col_id + 1}, AccessShareLock, {queue_id}, read, finder->snapshot);
		MemoryContextSwitchTo(caller);
	}
	return known->exists ? &known->row : nullptr;
}

const char *
job_finder_queue_name(JobFinder *finder, int64 queue_id)
{
	const QueueRow *queue = job_finder_queue(finder, queue_id);

	return queue != nullptr ? queue->name : nullptr;
}

bool
job_is_queued(JobFinder *finder, const JobRef &job)
{
	const QueueRow *queue = job_finder_queue(finder, job.queue_id);

	return queue != nullptr && index_scan_first(&finder->messages, {&job.id}) &&
		   slot_int8(finder->messages.slot, message_col_log_id) == queue->log_id;
}

bool
job_is_dead(JobFinder *finder, const JobRef &job)
{
	if (job_finder_queue(finder, job.queue_id) == nullptr)
		return false;
	for (index_scan_start(&finder->letters, {&job.id}); index_scan_next(&finder->letters);)
		if (slot_int8(finder->letters.slot, dead_col_queue_id) == job.queue_id)
			return true;
	return false;
}

bool
job_is_unfinished(JobFinder *finder, const JobRef &job)
{
	return job_is_queued(finder, job) || job_is_dead(finder, job);
}

bool
job_has_ended(JobFinder *finder, const JobRef &job)
{
	return !job_is_unfinished(finder, job) &&
		   !table_has_row(Table::log_timers, {timer_col_message_id + 1}, {&job.id}, finder->snapshot, false);
}

bool
job_is_kept(JobFinder *finder, const JobRef &job)
{
	IndexScan scan;

	if (job_finder_queue(finder, job.queue_id) == nullptr)
		return false;
	if (!job_has_ended(finder, job))
		return true;
	finished_open_by_id(&scan, finder->snapshot);

	const bool found = finished_find(&scan, job.queue_id, job.id);

	index_scan_close(&scan);
	return found;
}

const char *
need_fate(JobFinder *finder, const JobRef &need, const char *untraced)
{
	if (JobStep end; step_find(&finder->steps, need, end_step, &end))
		return end.outcome;
	if (job_is_queued(finder, need))
		return nullptr;
	if (job_is_dead(finder, need))
		return "dead";
	if (job_finder_queue(finder, need.queue_id) == nullptr)
		return "dropped";
	return index_scan_first(&finder->messages, {&need.id}) ? "purged" : untraced;
}

Datum
need_result(JobFinder *finder, const JobRef &need)
{
	JobStep end;

	return step_find(&finder->steps, need, end_step, &end) ? end.result : 0;
}

} // namespace queen
