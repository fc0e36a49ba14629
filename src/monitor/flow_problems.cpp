/*
 * flow_problems.cpp: jobs that wait for dead ones. See flow_problems.h.
 *
 * Raises. Locks: only tables, without waiting. Runs in backends, also on a standby.
 */
#include "monitor/flow_problems.h"

#include "server/calls/uuids.h"
#include "server/rights/rights.h"
#include "workqueue/flows/job_finder.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

namespace
{

/* Of each queue: once a job has been found, and until then. */
constexpr int max_examined = 1000;
constexpr int max_searched = 100000;

bool
has_dead_links()
{
	IndexScan scan;

	links_open_dead(&scan, nullptr);

	const bool found = index_scan_first(&scan, {{key_from, INT64CONST(1)}});

	index_scan_close(&scan);
	return found;
}

bool
is_held_up(JobFinder *finder, const JobLink &link)
{
	MessageRow row;

	if (!job_is_queued(finder, link.job))
		return false;
	message_row_read(finder->messages.slot, &row);
	return message_is_waiting(&row, GetCurrentTimestamp()) &&
		   ((row.flow & flow_wakes_on_any) != 0 ||
			strcmp(TextDatumGetCString(row.values[message_col_awaited_step]), link.step) == 0);
}

void
examine_flows(JobFinder *finder, IndexScan *scan, const QueueRow *queue, LocalArray<Problem> *problems)
{
	JobLink oldest = {};
	core::Uuid last = {};
	TimestampTz newest = 0;
	int examined = 0;
	int count = 0;

	/* the newest first, since the links of jobs that have given up stay as long as the dead letter */
	for (index_scan_start(scan, {queue->queue_id});
		 examined < (count > 0 ? max_examined : max_searched) && index_scan_next(scan, BackwardScanDirection);
		 examined++)
		if (const JobLink link = link_read(scan->slot); link.job.id != last && is_held_up(finder, link))
		{
			last = link.job.id;
			count++;
			newest = Max(newest, link.dead_since);
			if (link.dead_since < oldest.dead_since)
				oldest = link;
		}
	if (count == 0 && examined == max_searched)
		search_note_gap("Too many jobs have needed dead ones. queen.delete_dead() removes what is settled.");

	const char *dead_queue = count > 0 ? job_finder_queue_name(finder, oldest.need.queue_id) : nullptr;

	if (dead_queue != nullptr)
		problems->append(
			{Severity::warning, "needs_dead_job",
			 psprintf("Queue \"%s\" has jobs that wait for dead ones", queue->name),
			 psprintf("%s%s cannot go on. Job %s needs %s.", examined >= max_examined ? "At least " : "",
					  counted(count, "job"), uuid_text(oldest.job.id), link_need_in_words(oldest, dead_queue)),
			 psprintf("Retry the dead job with queen.run_job(%s, '%s'), or cancel the one that waits.",
					  quote_literal_cstr(dead_queue), uuid_text(oldest.need.id)),
			 oldest.dead_since, DatumGetUUIDP(queue->values[queue_col_tenant]), queue->name, nullptr, nullptr,
			 oldest.job.id, newest, newest, count});
}

} // namespace

void
flow_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, int64 queue_id, LocalArray<Problem> *problems)
{
	JobFinder finder;
	IndexScan scan;

	if (!try_to_read({Table::job_links}) || !has_dead_links() || !try_to_read_jobs())
		return;
	job_finder_open(&finder);
	links_open_dead(&scan, finder.snapshot);
	for (int64 id = queue_id; index_scan_first(&scan, {{key_from, id}}); id++)
	{
		id = slot_int8(scan.slot, link_col_queue_id);
		if (queue_id != 0 && id != queue_id)
			break;
		if (const QueueRow *queue = job_finder_queue(&finder, id);
			queue != nullptr && (tenant == nullptr || memcmp(tenant, &queue->tenant, UUID_LEN) == 0) &&
			may_use_queue(fcinfo, Right::admin, name_from_cstring(queue->name)))
			examine_flows(&finder, &scan, queue, problems);
	}
	index_scan_close(&scan);
	job_finder_close(&finder);
}

} // namespace queen
