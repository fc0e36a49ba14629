/*
 * dead_admin.cpp: queen.search_dead, list_dead_causes and delete_dead.
 *
 * Raises. The last one waits for and locks the rows that it deletes, in dead_id order. The others also work on a standby.
 */
#include "admin/dead_selection.h"
#include "message/causes.h"
#include "message/paging.h"
#include "queue/priorities.h"
#include "server/calls/result_rows.h"
#include "server/memory/row_context.h"
#include "server/rights/guards.h"
#include "server/transactions/audit.h"
#include "workqueue/end/cleaner.h"
#include "workqueue/end/ending.h"

namespace queen
{

namespace
{

/* Those of search_dead and list_dead_causes. */
enum PageArgument : int
{
	arg_after = arg_after_selection,
	arg_max_rows,
	arg_max_examined,
	arg_dead_ids, /* list_dead_causes lacks it */
};

constexpr char position_kind = 'd';

/* Find the queue, and start a scan whose snapshot is the active one. */
QueueRow
scan_open(DeadScan *scan, DeadChoice *choice, LOCKMODE mode)
{
	QueueRow queue = {};

	(void) dead_queue_find(choice->tenant, choice->queue, &queue);
	choice->queue_id = queue.queue_id;
	dead_scan_open(scan, choice, mode);
	PushActiveSnapshot(scan->snapshot);
	return queue;
}

void
scan_close(DeadScan *scan)
{
	PopActiveSnapshot();
	dead_scan_close(scan);
}

void
put_letter(FunctionCallInfo fcinfo, TupleTableSlot *slot, const char *resume_after)
{
	const auto cell = [&](DeadColumn column) { return slot_cell(slot, column); };
	const Cell priority = cell(dead_col_priority);
	const core::ErrorCause cause = cause_of_error(dead_error(slot));

	put_row(fcinfo,
			{cell(dead_col_dead_id), cell(dead_col_partition), cell(dead_col_consumer_group), cell(dead_col_msg_offset),
			 cell(dead_col_message_id), cell(dead_col_message), cell(dead_col_payload), cell(dead_col_headers),
			 cell(dead_col_attempts), cell(dead_col_error), cell(dead_col_enqueued_at), cell(dead_col_dead_at),
			 cell(dead_col_timer_key), priority.null ? nullptr : priority_text(DatumGetInt16(priority.datum)),
			 Name{cause.data, (int) cause.size}, resume_after});
}

/* A call of search_dead or list_dead_causes. */
struct Search
{
	DeadSelection selection;
	ListPage page;
	DeadScan scan;
	int64 examined_to; /* a dead_id */
	bool stopped;	   /* by max_examined */
};

void
search_open(Search *search, FunctionCallInfo fcinfo)
{
	int64 position[2];

	*search = {dead_selection_arguments(fcinfo, arg_dead_ids, false),
			   page_arguments(fcinfo, arg_max_rows, arg_max_examined)};
	search->page.selection = selection_hash(fcinfo, 1);
	if (position_argument(fcinfo, arg_after, position_kind, position))
	{
		if (position[1] != search->page.selection)
			raise_bad_position(fcinfo, arg_after);
		search->selection.choice.after = position[0];
	}
	InitMaterializedSRF(fcinfo, 0);
	scan_open(&search->scan, &search->selection.choice, AccessShareLock);
}

/* Fetch the next selected letter into search->scan.slot. */
bool
search_next(Search *search)
{
	while (dead_scan_next(&search->scan))
	{
		search->stopped = !search->page.may_examine();
		if (search->stopped)
			break;
		search->examined_to = slot_int8(search->scan.slot, dead_col_dead_id);
		if (dead_is_visible(&search->selection, search->scan.slot) &&
			dead_is_selected(&search->selection, search->scan.slot))
			return true;
	}
	return false;
}

Datum
search_close(Search *search, FunctionCallInfo fcinfo)
{
	scan_close(&search->scan);
	if (search->stopped)
		return page_stop_early(fcinfo, &search->page,
							   position_text(position_kind, {search->examined_to, search->page.selection}));
	if (search->page.examined == 0)
		notice_unknown_group(&search->selection.choice);
	/* an empty list speaks for itself, unless an error may have been mistaken for a cause */
	if (search->page.rows == 0 && search->selection.cause.data != nullptr && PG_ARGISNULL(arg_after))
		notice_no_match(&search->selection);
	return (Datum) 0;
}

void
put_cause(FunctionCallInfo fcinfo, const DeadScan *scan, const CauseGroup *group)
{
	TupleTableSlot *slot = table_slot_create(scan->table, nullptr);
	ItemPointerData tid = group->example_row;

	if (!table_tuple_fetch_row_version(scan->table, &tid, scan->snapshot, slot))
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("dead letter no longer exists")));
	put_row(fcinfo,
			{null_if(group->key.cause[0] == '\0', group->key.cause), group->count, group->first_at, group->last_at,
			 slot_cell(slot, dead_col_dead_id), slot_cell(slot, dead_col_message_id), slot_cell(slot, dead_col_error)});
	ExecDropSingleTupleTableSlot(slot);
}

/* Returns how many were deleted. */
int64
delete_letters(DeadSelection *selection, int64 most)
{
	DeadScan scan;
	int64 count = 0;
	const QueueRow queue = scan_open(&scan, &selection->choice, RowExclusiveLock);

	while (count < most && dead_scan_next(&scan))
	{
		ItemPointerData tid = scan.slot->tts_tid;

		if (!dead_is_selected(selection, scan.slot) || !delete_row_unless_changed(scan.table, &tid, scan.snapshot))
			continue;
		job_end_dead(&queue, scan.slot, JobEnd::deleted);
		count++;
	}
	scan_close(&scan);
	CommandCounterIncrement();
	if (count > 0)
		audit_queue("deleted dead letters of", selection->choice.queue, count);
	return count;
}

} // namespace

/* queen.search_dead(the arguments of a selection, after, max_rows, max_examined, dead_ids) returns setof record */
SQL_FUNCTION(queen_search_dead)
{
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen dead letter", ALLOCSET_DEFAULT_SIZES);
	Search search;

	search_open(&search, fcinfo);
	for (; !search.page.is_full() && search_next(&search); search.page.rows++)
		with_row_context(per_row, [&] {
			put_letter(fcinfo, search.scan.slot,
					   position_text(position_kind, {search.examined_to, search.page.selection}));
		});
	MemoryContextDelete(per_row);
	return search_close(&search, fcinfo);
}

/* queen.list_dead_causes(the arguments of a selection, after, max_rows, max_examined) returns setof record */
SQL_FUNCTION(queen_list_dead_causes)
{
	CauseCounts counts = {};
	Search search;

	search_open(&search, fcinfo);
	for (; search_next(&search); search.page.rows++)
	{
		TupleTableSlot *slot = search.scan.slot;
		CauseGroup letter = single_failure(dead_error(slot), {}, slot_int8(slot, dead_col_dead_at));

		letter.example_row = slot->tts_tid;
		counts.add(letter);
	}
	for (const CauseGroup *group : counts.ranked(search.page.max_rows))
		put_cause(fcinfo, &search.scan, group);
	return search_close(&search, fcinfo);
}

/* queen.delete_dead(the arguments of a selection, max_rows, dead_ids) returns bigint */
SQL_FUNCTION(queen_delete_dead)
{
	guard_write("queen.delete_dead()");

	DeadSelection selection = dead_selection_arguments(fcinfo, arg_after_selection + 1, true);
	const int64 most = limit_argument(fcinfo, arg_after_selection);
	QueueRow queue;

	if (!selection.choice.has_ids && queue_find(selection.choice.tenant, selection.choice.queue, &queue))
		exhausted_bury_all(&queue);

	const int64 count = delete_letters(&selection, most);

	if (count == 0)
	{
		notice_unknown_group(&selection.choice);
		notice_no_match(&selection);
	}
	return Int64GetDatum(count);
}

} // namespace queen
