/*
 * history_expiry.cpp: deleting rows of queen.finished_jobs and queen.job_attempts. See history_expiry.h.
 *
 * Raises. Locks: the deleted rows, without waiting. Runs in backends and workers.
 */
#include "upkeep/history_expiry.h"

#include "message/dead_letters.h"
#include "server/calls/uuids.h"
#include "server/memory/local_cache.h"
#include "server/processes/agenda.h"
#include "server/tables/step_budget.h"
#include "workqueue/end/history.h"

namespace queen
{

namespace
{

/* A step's limits. Visiting a queue, or a job that stays, counts as a row. */
constexpr int history_step_rows = 1000;
constexpr int64 history_step_time = 50 * 1000; /* microseconds */

/*
 * Up to where the keeper has deleted a queue's finished jobs. While an old snapshot keeps those rows, its passes start
 * there. What it has skipped or could not see is found by the first pass after that snapshot, which frees no space sooner.
 */
struct Floor
{
	TransactionId until; /* once the horizon is here, a scan from the bottom can remove the dead index entries */
	TimestampTz at;
};

constinit LocalCache<Floor, 256> floors = {};

Floor *
floor_of(Relation table, int64 queue_id)
{
	Floor *floor = &floors.enter(queue_id, own_install_id());

	if (MyBgworkerEntry == nullptr || !TransactionIdIsValid(floor->until) ||
		!TransactionIdPrecedes(GetOldestNonRemovableTransactionId(table), floor->until))
		*floor = {XidFromFullTransactionId(ReadNextFullTransactionId()), DT_NOBEGIN};
	return floor;
}

/*
 * Call clean(queue) for each queue that has entries in the scan's index, until it returns false. The rows of a dropped
 * queue are left to dropped.cpp. Returns false after the last queue. Closes the scan.
 */
template <typename Clean>
bool
step_through_queues(IndexScan *scan, HistoryPosition *at, StepBudget *budget, Clean clean)
{
	bool more = true;
	IndexScan queues;

	PushActiveSnapshot(scan->snapshot);
	index_scan_open(&queues, scan->table, scan->index, scan->snapshot);
	queues.entries = true;
	while (more && budget->allows_row())
	{
		QueueRow queue;

		index_scan_start(&queues, {{key_from, at->queue_id}});
		more = index_scan_next_entry(&queues, ForwardScanDirection);
		if (!more)
			break;
		if (const int64 found = DatumGetInt64(index_scan_entry(&queues, 1)); found != at->queue_id)
			*at = {found};
		if (queue_find_by_id(at->queue_id, &queue) && !clean(&queue))
			break;
		*at = {at->queue_id + 1};
		budget->deleted++;
	}
	index_scan_close(&queues);
	PopActiveSnapshot();
	index_scan_close(scan);
	CommandCounterIncrement();
	return more;
}

bool
delete_current(IndexScan *scan, int *kept)
{
	ItemPointerData tid = scan->slot->tts_tid;

	return delete_row_unless_kept(scan->table, &tid, scan->snapshot, kept);
}

/* Returns how many there were. */
int
delete_attempts(IndexScan *attempts, int64 queue_id, const core::Uuid &id, int *kept)
{
	int count = 0;

	index_scan_start(attempts, {queue_id, &id});
	for (; index_scan_next(attempts); count++)
		(void) delete_current(attempts, kept);
	return count;
}

bool
has_row(Table which, int column, const core::Uuid &id, Snapshot snapshot)
{
	return table_has_row(which, {(AttrNumber) (column + 1)}, {&id}, snapshot, false);
}

} // namespace

bool
finished_expire_step(HistoryPosition *at, TimestampTz now)
{
	StepBudget budget = {history_step_rows, GetCurrentTimestamp() + history_step_time};
	IndexScan attempts;
	IndexScan jobs;
	int kept = 0;

	finished_open_by_time(&jobs, nullptr, RowExclusiveLock);
	attempts_open(&attempts, nullptr, RowExclusiveLock);

	const bool more = step_through_queues(&jobs, at, &budget, [&](const QueueRow *queue) {
		const TimestampTz before = keeps_history(queue) ? now - queue->options.keep_finished : DT_NOEND;
		Floor *floor = floor_of(jobs.table, queue->queue_id);

		for (; at->state < (int) lengthof(finished_states); at->state++, at->begun = false)
		{
			if (!at->begun)
				at->finished_at = floor->at;
			at->begun = true;
			index_scan_start(
				&jobs, {queue->queue_id, name_from_cstring(finished_states[at->state]), {key_from, at->finished_at}});
			while (index_scan_next(&jobs))
			{
				const core::Uuid id = uuid_from_datum(slot_datum(jobs.slot, finished_col_message_id));

				at->finished_at = slot_int8(jobs.slot, finished_col_finished_at);
				if (at->finished_at >= before)
				{
					agenda_foresee(Chore::clean_up, at->finished_at + queue->options.keep_finished);
					break;
				}
				if (!budget.allows_row())
					return false;
				if (delete_current(&jobs, &kept))
					budget.deleted += 1 + delete_attempts(&attempts, queue->queue_id, id, &kept);
			}
		}
		floor->at = Min(before, now);
		return true;
	});

	index_scan_close(&attempts);
	return more;
}

bool
attempts_expire_step(HistoryPosition *at)
{
	StepBudget budget = {history_step_rows, GetCurrentTimestamp() + history_step_time};
	IndexScan attempts;
	int kept = 0;

	attempts_open(&attempts, nullptr, RowExclusiveLock);
	return step_through_queues(&attempts, at, &budget, [&](const QueueRow *queue) {
		for (; budget.allows_row(); budget.deleted++)
		{
			const core::Uuid last = at->job;

			if (!index_scan_first(&attempts, {queue->queue_id, {key_above, &last}}))
				return true;
			at->job = uuid_from_datum(slot_datum(attempts.slot, attempt_col_message_id));
			if (!keeps_history(queue) || !attempt_has_job(&attempts))
				budget.deleted += delete_attempts(&attempts, queue->queue_id, at->job, &kept);
		}
		return false;
	});
}

bool
attempt_has_job(const IndexScan *attempts)
{
	const core::Uuid id = uuid_from_datum(slot_datum(attempts->slot, attempt_col_message_id));

	return has_row(Table::finished_jobs, finished_col_message_id, id, attempts->snapshot) ||
		   has_row(Table::messages, message_col_id, id, attempts->snapshot) ||
		   has_row(Table::dead_letters, dead_col_message_id, id, attempts->snapshot);
}

} // namespace queen
