/*
 * link_rows.h: rows of queen.job_links. See ../flows/README.md. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_STEPS_LINK_ROWS_H
#define QUEEN_WORKQUEUE_STEPS_LINK_ROWS_H

#include "workqueue/steps/step_rows.h"

namespace queen
{

/* Columns of queen.job_links, from 0. */
enum LinkColumn : int
{
	link_col_queue_id,
	link_col_job_id,
	link_col_step,
	link_col_need_id,
	link_col_need_queue_id,
	link_col_dead_since,
	link_col_is_strict,
	link_col_need_name,
	link_col_need_end,
	link_cols,
};

/* A row, copied into the current memory context. */
struct JobLink
{
	JobRef job;
	const char *step;
	JobRef need;
	bool is_strict;		   /* on_failure is "wait" */
	const char *need_name; /* may be null */
	const char *need_end;  /* null until the step has counted it */
	TimestampTz dead_since = DT_NOEND;
	ItemPointerData tid;

	/* What its job reads. */
	const char *
	state() const
	{
		return need_end != nullptr ? need_end : dead_since != DT_NOEND ? "dead" : "unfinished";
	}

	/* Has its need changed only after the step was written? Then need_end keeps the earlier state, and is not counted. */
	bool
	is_late() const
	{
		return need_end != nullptr &&
			   (strcmp(need_end, "unfinished") == 0 || (is_strict && strcmp(need_end, "dead") == 0));
	}
};

/* Open a scan by (queue_id, job_id, step, need_id), or by (need_queue_id, need_id, job_id). */
void links_open_by_job(IndexScan *scan, LOCKMODE mode, Snapshot snapshot = nullptr);
void links_open_by_need(IndexScan *scan, LOCKMODE mode, Snapshot snapshot = nullptr);

/* Open a scan of those with dead_since, by (queue_id, job_id). */
void links_open_dead(IndexScan *scan, Snapshot snapshot);

JobLink link_read(TupleTableSlot *slot);

void link_add(TableWriter *writer, RowBatch *batch, const JobLink &link);
bool link_update_unless_locked(TableWriter *writer, JobLink link);

/* The needed job in a sentence. Its queue is null if that was dropped. */
const char *link_need_in_words(const JobLink &link, const char *queue);

} // namespace queen

#endif
