/*
 * flow_sweep.cpp: deleting the links and steps of jobs that are gone. See flow_sweep.h.
 *
 * Raises. Locks: the deleted rows, without waiting. Runs in backends and workers.
 */
#include "workqueue/flows/flow_sweep.h"

#include "server/tables/expired_rows.h"
#include "server/tables/rewrites.h"
#include "workqueue/flows/job_finder.h"
#include "workqueue/steps/news.h"

namespace queen
{

namespace
{

struct FlowSweep
{
	bool is_open;
	JobFinder finder;
	IndexScan by_need;
	JobRef last; /* neighbors often belong to one job */
	bool last_is_kept;
	JobRef last_signalled;

	bool
	keeps(const JobRef &job)
	{
		if (job != last)
			last_is_kept = job_is_kept(&finder, job);
		last = job;
		return last_is_kept;
	}
};

template <typename IsGarbage>
bool
sweep_table(Table table, BlockNumber *next, IsGarbage is_garbage)
{
	constexpr BlockNumber blocks = 32; /* each row costs index lookups */
	FlowSweep sweep = {};
	const auto judge = [&](TupleTableSlot *slot) {
		/* only now, so that its snapshot sees the job of each row */
		if (!sweep.is_open)
		{
			lock_tables({Table::log_timers, Table::finished_jobs});
			job_finder_open(&sweep.finder);
			links_open_by_need(&sweep.by_need, RowExclusiveLock, sweep.finder.snapshot);
			sweep.is_open = true;
		}
		return is_garbage(&sweep, slot);
	};
	const bool more = sweep_step(table, next, judge, blocks);

	if (sweep.is_open)
	{
		index_scan_close(&sweep.by_need);
		job_finder_close(&sweep.finder);
	}
	return more;
}

} // namespace

bool
links_sweep_step(BlockNumber *next)
{
	return sweep_table(Table::job_links, next, [](FlowSweep *sweep, TupleTableSlot *slot) {
		const JobLink link = link_read(slot);

		/* any other may still have to pass a cancellation on */
		if (link.need_end != nullptr)
			return !sweep->keeps(link.job);
		if (link_is_behind(link, need_fate(&sweep->finder, link.need)))
			job_news_append({.topic = NewsTopic::need_changed, .job = link.need, .from_id = link.job.id, .tries = 1});
		return false;
	});
}

bool
steps_sweep_step(BlockNumber *next)
{
	return sweep_table(Table::job_steps, next, [](FlowSweep *sweep, TupleTableSlot *slot) {
		const JobStep step = step_read(slot);

		if (step.kind == StepKind::end)
			return !index_scan_first(&sweep->by_need, {step.job.queue_id, &step.job.id});
		if (!step.has_outcome(JobStep::unread))
			return !sweep->keeps(step.job);
		/* the job's end has missed a signal that was sent meanwhile, or to a job without steps */
		if (step.job != std::exchange(sweep->last_signalled, step.job) && job_has_ended(&sweep->finder, step.job))
			job_news_append({NewsTopic::signals_unread, step.job});
		return job_finder_queue(&sweep->finder, step.job.queue_id) == nullptr;
	});
}

} // namespace queen
