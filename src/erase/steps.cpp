/*
 * steps.cpp: erases what flows have stored about jobs.
 *
 * Raises. Locks: the rows that a step changes; it waits only for the first. Runs in backends.
 */
#include "erase/erasure.h"
#include "server/tables/rewrites.h"
#include "workqueue/flows/flow_sweep.h"
#include "workqueue/flows/job_finder.h"

namespace queen
{

namespace
{

/* Returns false if the next step must look at the row again. */
bool
erase_row(const Erasure *erasure, EraseStep *step, JobFinder *finder, const IndexScan *scan, JobStep row)
{
	if (row.kind != StepKind::end)
		return job_is_kept(finder, row.job) || step->try_delete(scan->table, row.tid, scan->snapshot);
	/* without keep_finished, the result outlives the message, and can be selected only by its id */
	if (row.result == 0 || (erasure->row_ids.find(row.job.id) == nullptr &&
							(erasure->filter.ids.find(row.job.id) == nullptr || job_is_kept(finder, row.job))))
		return true;
	if (lock_row(scan->table, &row.tid, scan->snapshot, step->changes++ == 0) != TM_Ok)
		return false;
	row.result = 0;
	step_update(row);
	return true;
}

} // namespace

void
erase_job_steps(Erasure *erasure, int64 queue_id)
{
	core::Uuid from = {};
	core::Uuid last = {}; /* at the first step, so that workers cannot keep the scan going */

	if (queue_id == 0)
		return;
	erase_in_steps(erasure, [&](EraseStep *step) {
		const core::Uuid first = from;
		JobFinder finder;
		IndexScan scan;
		bool more = false;

		lock_tables({Table::log_timers, Table::finished_jobs});
		job_finder_open(&finder);
		steps_open(&scan, RowExclusiveLock, finder.snapshot);
		if (last == core::Uuid{} && index_scan_first(&scan, {queue_id}, BackwardScanDirection))
			last = step_read(scan.slot).job.id;
		index_scan_start(&scan, {queue_id, {key_from, &first}, {key_up_to, &last}});
		while (!more && index_scan_next(&scan))
		{
			const JobStep row = step_read(scan.slot);

			from = row.job.id;
			more = (!step->may_go_on() && from != first) || !erase_row(erasure, step, &finder, &scan, row);
		}
		index_scan_close(&scan);
		job_finder_close(&finder);
		return more;
	});
	/* the results that only an erased job needed may be in any queue */
	if (erasure->erased > 0 || last != core::Uuid{})
		for (const auto sweep : {links_sweep_step, steps_sweep_step})
		{
			BlockNumber next = 0;

			erase_in_steps(erasure, [&](EraseStep *) { return sweep(&next); });
		}
}

} // namespace queen
