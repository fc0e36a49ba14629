/*
 * export_flows.cpp: the steps and links of an export. See export_flows.h.
 *
 * Raises. Locks: only tables, to read. Runs in backends, also on a standby.
 */
#include "transfer/export_flows.h"

#include "server/calls/uuids.h"
#include "server/memory/row_context.h"
#include "workqueue/flows/job_finder.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

struct FlowExport
{
	struct Ended
	{
		core::Uuid id;
	};

	const ExportSource *source;
	bool is_open; /* the next three */
	JobFinder finder;
	IndexScan steps;
	IndexScan links; /* of the current step */
	MemoryContext per_step;
	JobStep step;
	bool has_links;
	bool owes_link; /* the current one, after the end of its need */
	LocalHash<Ended, core::Uuid> ends;
};

namespace
{

void
open_finder(JobFinder *finder, Snapshot snapshot)
{
	job_finder_open(finder);
	for (IndexScan *scan : {&finder->steps, &finder->messages, &finder->letters})
		index_scan_set_snapshot(scan, snapshot);
	UnregisterSnapshot(finder->snapshot);
	finder->snapshot = RegisterSnapshot(snapshot);
}

void
check_link(FlowExport *flows, const JobLink &link)
{
	JobFinder *finder = &flows->finder;

	if (link.need_end != nullptr || link.job.queue_id == link.need.queue_id || !job_is_unfinished(finder, link.job) ||
		!job_is_unfinished(finder, link.need))
		return;

	const char *queue = job_finder_queue_name(finder, link.job.queue_id);
	const char *need = link_need_in_words(link, job_finder_queue_name(finder, link.need.queue_id));

	raise_wrong_state(
		errmsg("cannot export queue \"%s\" while a flow links it with another queue", flows->source->queue.name),
		errdetail("Job %s of queue \"%s\" needs %s.", uuid_text(link.job.id), queue, need),
		errhint("Let such flows finish, or cancel them. To copy all queues with their flows, use pg_dump."));
}

void
set_text(Line *line, int column, const char *value)
{
	if (value != nullptr)
		line->set(column, CStringGetTextDatum(value));
}

Line
step_line(const JobStep &step)
{
	Line line(LineType::step);

	line.set(step_col_job_id, uuid_to_datum(step.job.id));
	set_text(&line, step_col_step, step.kind != StepKind::end ? step.name : nullptr);
	set_text(&line, step_col_kind, step_kind_name(step.kind));
	line.set(step_col_created_at, TimestampTzGetDatum(step.created_at));
	line.set(step_col_deadline, TimestampTzGetDatum(step.deadline), step.deadline == DT_NOEND);
	line.set(step_col_written_at, TimestampTzGetDatum(step.written_at), step.outcome == nullptr);
	line.set(step_col_total, Int32GetDatum(step.total), !step.has_links());
	line.set(step_col_ended, Int32GetDatum(step.ended), !step.has_links());
	line.set(step_col_completed, Int32GetDatum(step.completed), !step.has_links());
	set_text(&line, step_col_outcome, step.outcome);
	set_text(&line, step_col_failure, step.remark());
	line.set(step_col_result, step.result, step.result == 0);
	return line;
}

/* The end of a link's need, once. One that will not be in the copy gets an end, for the link to count. */
bool
find_new_end(FlowExport *flows, const JobLink &link, JobStep *end)
{
	JobFinder *finder = &flows->finder;

	if (flows->ends.find(link.need.id) != nullptr)
		return false;
	if (!step_find(&finder->steps, link.need, end_step, end))
	{
		const bool is_unfinished = job_is_unfinished(finder, link.need);

		if (link.need_end != nullptr || (is_unfinished && link.need.queue_id == link.job.queue_id))
			return false;
		*end = step_new(link.need, end_step, StepKind::end);
		end->write(is_unfinished ? "deleted" : need_fate(finder, link.need));
	}
	(void) flows->ends.enter(link.need.id);
	return true;
}

bool
next_link(FlowExport *flows, Line *line)
{
	JobStep end;

	if (!flows->owes_link && !index_scan_next(&flows->links))
		return false;
	flows->owes_link = find_new_end(flows, link_read(flows->links.slot), &end);
	*line = flows->owes_link ? step_line(end) : Line(LineType::link);
	if (!flows->owes_link)
		read_columns(flows->links.slot, link_cols, line->values, line->nulls);
	return true;
}

/* Returns false for an end, which goes with its links, and for what the cleanup has yet to delete. */
bool
take_step(FlowExport *flows)
{
	MemoryContextReset(flows->per_step);

	MemoryContext caller = MemoryContextSwitchTo(flows->per_step);
	const JobStep &step = flows->step = step_read(flows->steps.slot);
	const bool is_wanted = step.kind != StepKind::end && job_is_kept(&flows->finder, step.job);

	flows->has_links = is_wanted && step.has_links();
	if (flows->has_links)
		index_scan_start(&flows->links, {step.job.queue_id, &step.job.id, name_from_cstring(step.name)});
	MemoryContextSwitchTo(caller);
	return is_wanted;
}

/* Only at the first step, because an export can take hours, and VACUUM waits for the pages that scans keep pinned. */
void
open_scans(FlowExport *flows)
{
	const ExportSource *source = flows->source;
	MemoryContext caller = MemoryContextSwitchTo(GetMemoryChunkContext(flows));

	open_finder(&flows->finder, source->snapshot);
	links_open_by_job(&flows->links, AccessShareLock, source->snapshot);
	steps_open(&flows->steps, AccessShareLock, source->snapshot);
	index_scan_start(&flows->steps, {source->queue.queue_id});
	flows->is_open = true;
	MemoryContextSwitchTo(caller);
}

} // namespace

FlowExport *
flow_export_open(const ExportSource *source)
{
	if (!source->exists || source->queue.kind != QueueKind::work)
		return nullptr;

	auto *flows = (FlowExport *) palloc0(sizeof(FlowExport));

	flows->source = source;
	flows->per_step = AllocSetContextCreate(CurrentMemoryContext, "queen export step", ALLOCSET_DEFAULT_SIZES);
	flows->ends.create("queen exported ends");
	open_finder(&flows->finder, source->snapshot);
	for (const auto open : {links_open_by_job, links_open_by_need})
	{
		IndexScan scan;

		open(&scan, AccessShareLock, source->snapshot);
		for (index_scan_start(&scan, {source->queue.queue_id}); index_scan_next(&scan);)
			with_row_context(flows->per_step, [&] { check_link(flows, link_read(scan.slot)); });
		index_scan_close(&scan);
	}
	job_finder_close(&flows->finder);
	return flows;
}

bool
flow_export_next(FlowExport *flows, Line *line)
{
	if (flows == nullptr)
		return false;
	if (!flows->is_open)
		open_scans(flows);
	if (flows->has_links && next_link(flows, line))
		return true;
	while (index_scan_next(&flows->steps))
		if (take_step(flows))
		{
			*line = step_line(flows->step);
			return true;
		}
	return false;
}

void
flow_export_close(FlowExport *flows)
{
	if (flows == nullptr || !flows->is_open)
		return;
	index_scan_close(&flows->steps);
	index_scan_close(&flows->links);
	job_finder_close(&flows->finder);
}

void
line_set_flow(Line *line, int16 flow)
{
	line->set(job_line_has_steps, BoolGetDatum((flow & flow_has_steps) != 0));
	line->set(job_line_is_needed, BoolGetDatum((flow & flow_is_needed) != 0));
	line->set(job_line_needs_unmet, BoolGetDatum((flow & flow_needs_unmet) != 0));
	line->set(job_line_compensates, BoolGetDatum((flow & flow_compensates) != 0));
	line->set(job_line_cancelled, BoolGetDatum((flow & flow_cancelled) != 0));
	line->set(job_line_is_compensating, BoolGetDatum((flow & flow_is_compensating) != 0));
}

} // namespace queen
