/*
 * cleaner.cpp: ending messages that no consumer will end. See cleaner.h.
 *
 * Raises. Locks: the deleted rows, without waiting. Runs in backends and workers.
 */
#include "workqueue/end/cleaner.h"

#include "message/dead_letters.h"
#include "message/failed_deliveries.h"
#include "server/memory/row_context.h"
#include "server/processes/agenda.h"
#include "server/transactions/subtransaction.h"
#include "workqueue/end/compensation.h"
#include "workqueue/end/ending.h"

namespace queen
{

namespace
{

/* A step's limits: rows deleted, rows visited, and time. */
constexpr int max_rows = 1000;
constexpr int max_looks = 10 * max_rows;
constexpr int64 step_time = 50 * 1000; /* microseconds */

/* The position of this process's expiry pass. */
struct ExpiryPass
{
	MarkedScan marked;
	TimestampTz now; /* what expires later is for the next pass */
	int64 from;
	int64 left;		  /* the first key that was not processed */
	TimestampTz next; /* when more messages can be deleted */
	bool warned;
};

constinit ExpiryPass pass = {};

int32
deliveries_of(const MessageTable *messages, const MessageRow *row)
{
	TimestampTz unused;

	return row->attempts + failed_delivery_message(messages->install_id, row->log_id, row->order, false, &unused);
}

/* End an expired message, unless another transaction is using it. *queue caches the last message's. */
bool
end_expired(MessageTable *messages, const IndexScan *scan, const MessageRow *row, QueueRow *queue)
{
	const JobClaim claim = job_note_claim(messages, scan->slot);

	if (claim == JobClaim::compensation && queue_find_by_log(row->log_id, queue))
		return compensation_try_to_begin(messages, queue, scan->slot, scan->snapshot);
	if (claim == JobClaim::held || !message_delete_unless_locked(messages, row, scan->snapshot, 0))
		return false;
	/* the messages of a purged log just go */
	if (queue->log_id != row->log_id && !queue_find_by_log(row->log_id, queue))
		return true;

	const int32 deliveries = deliveries_of(messages, row);

	job_end(messages, queue, row, job_due_end(queue, row, claim, deliveries, pass.now), deliveries);
	return true;
}

/* Its queue may be paused or have no consumer, or it may have been put off for weeks before the note was committed. */
bool
end_noted_message(const QueueRow *queue, const core::Uuid &id, Snapshot snapshot)
{
	MessageTable messages;
	IndexScan scan;
	MessageRow row;
	bool gone = true;

	message_table_open(&messages, RowExclusiveLock);
	message_scan_open(&scan, &messages, MarkedIndex::none, snapshot);
	/* an imported note can name any id */
	if (index_scan_first(&scan, {&id}) && slot_int8(scan.slot, message_col_log_id) == queue->log_id)
	{
		const JobClaim claim = job_note_claim(&messages, scan.slot);

		message_row_read(scan.slot, &row);
		if (claim == JobClaim::none)
			gone = (row.flow & flow_cancelled) != 0;
		else if (claim == JobClaim::held || message_is_leased(&row, GetCurrentTimestamp()))
			gone = false;
		else if (claim == JobClaim::compensation)
			gone = compensation_try_to_begin(&messages, queue, scan.slot, snapshot);
		else if ((gone = message_delete_unless_locked(&messages, &row, snapshot, queue->queue_id)))
			job_end(&messages, queue, &row, claim == JobClaim::cancelled ? JobEnd::cancelled : JobEnd::replaced,
					deliveries_of(&messages, &row));
	}
	index_scan_close(&scan);
	message_table_close(&messages);
	return gone;
}

/* Its consumer may have failed it before the note was committed. */
bool
end_cancelled_letter(const QueueRow *queue, const core::Uuid &id, Snapshot snapshot)
{
	IndexScan scan;
	bool gone = true;

	index_scan_open(&scan, Table::dead_letters, {dead_col_message_id + 1}, RowExclusiveLock, snapshot, false);
	/* after an import, letters of other queues may have the same id */
	for (index_scan_start(&scan, {&id}); gone && index_scan_next(&scan);)
		if (slot_int8(scan.slot, dead_col_queue_id) == queue->queue_id)
		{
			gone = !job_note_spares(queue->log_id, id, dead_flow(scan.slot)) &&
				   delete_row_unless_locked(scan.table, &scan.slot->tts_tid, snapshot);
			if (gone)
				job_end_dead(queue, scan.slot, JobEnd::cancelled);
		}
	index_scan_close(&scan);
	return gone;
}

bool
is_altered(Table which)
{
	Relation table = open_table(which, RowExclusiveLock);
	const bool altered = table_is_altered(table);

	table_close(table, NoLock);
	return altered;
}

/* Return end(). A letter or a row of history that a user's trigger or constraint refuses must not stop the other queues. */
template <typename End>
bool
try_to_end(bool altered, End end)
{
	if (!altered)
		return end();

	bool ended = false;
	ErrorData *error = try_in_subtransaction([&] { ended = end(); });

	if (error == nullptr)
		return ended;
	if (error->sqlerrcode == ERRCODE_QUERY_CANCELED)
		ReThrowError(error);
	if (!pass.warned)
		ereport(
			WARNING,
			(errcode(error->sqlerrcode), errmsg("could not record the end of a job: %s", error->message),
			 errhint(
				 "The job is kept. Check the triggers and constraints of queen.dead_letters, queen.finished_jobs and queen.job_attempts.")));
	pass.warned = true;
	FreeErrorData(error);
	return false;
}

void
begin_pass(Oid install_id)
{
	const MarkKey key = {install_id, 0, 0, MarkedIndex::expiry};

	pass = {};
	/* the ticket must precede the snapshot, or the mark could pass a row that commits in between */
	marked_scan_begin(&pass.marked, &key);
	pass.from = pass.marked.from;
	pass.left = core::mark_nothing;
	pass.next = DT_NOEND;
	pass.now = GetCurrentTimestamp();
}

struct ExpiryStep
{
	TimestampTz end;
	MessageTable messages;
	Snapshot snapshot;
	QueueRow queue; /* of the last message */
	int ended;
	int looks;
	bool altered;

	bool
	is_full() const
	{
		return ended == max_rows || (ended > 0 && GetCurrentTimestamp() >= end);
	}
};

/* Write a row whose stored expiry nobody has chosen, so that it leaves the index. */
bool
lift_expiry(ExpiryStep *step, const MessageRow *before)
{
	MessageRow row = *before;

	if (step->queue.log_id != row.log_id && !queue_find_by_log(row.log_id, &step->queue))
		return false; /* the cleanup of its purged log deletes it */
	if (!message_lock(&step->messages, before, step->snapshot, step->queue.queue_id, false))
		return false;
	message_revise(&step->messages, before, &row, step->queue.queue_id);
	return true;
}

/* Deal with a row whose stored expiry has passed, or note when to try again. */
void
expire(ExpiryStep *step, const IndexScan *scan)
{
	MessageRow row;

	message_row_read(scan->slot, &row);

	const bool is_free = !message_is_leased(&row, pass.now);
	const auto end = [&] { return end_expired(&step->messages, scan, &row, &step->queue); };

	/* ask until the first row is deleted; the locks then keep the answer true */
	if (is_free && step->ended == 0)
		step->altered = job_records_are_altered();
	if (is_free && (row.expires_at == expires_never ? lift_expiry(step, &row) : try_to_end(step->altered, end)))
		step->ended++;
	else
		pass.next = Min(pass.next, Max(is_free ? pass.now : row.visible_at, pass.now + core::bottom_interval));
}

/*
 * Returns false if the step has ended first. The mark passes rows that are leased or locked, maybe for hours; a scan from
 * the bottom finds them.
 */
bool
expire_by_index(ExpiryStep *step)
{
	IndexScan scan;
	bool more = false;

	message_scan_open(&scan, &step->messages, MarkedIndex::expiry, step->snapshot);
	for (index_scan_start(&scan, {{key_from, pass.from}}); index_scan_next(&scan);)
	{
		const TimestampTz at = slot_int8(scan.slot, message_col_expires_at);

		marked_scan_reached(&pass.marked);
		/* max_looks applies only between distinct keys, or each step would revisit the same rows */
		more = step->is_full() || (step->looks >= max_looks && at > pass.from);
		step->looks++;
		pass.from = at;
		if (more || at > pass.now)
		{
			pass.left = Min(pass.left, at);
			pass.next = Min(pass.next, more ? pass.next : at);
			break;
		}
		expire(step, &scan);
	}
	index_scan_close(&scan);
	return !more;
}

/* A search for exhausted jobs reads these for each priority. */
constexpr MarkedIndex burial_indexes[] = {MarkedIndex::in_flight, MarkedIndex::ready, MarkedIndex::keyed};
constexpr int burial_stretches = priority_count * lengthof(burial_indexes);

/* Rollbacks leave a job READY, but at the front. The search there ends after so many others. */
constexpr int front_patience = 200;

/* A step of that search. */
struct Burials
{
	BurialPosition *at;
	TimestampTz horizon; /* jobs that are hidden for longer are not read */
	StepBudget budget = {max_rows, GetCurrentTimestamp() + step_time};
	int looks = 0;
};

constexpr int64 unattended_after = 10 * USECS_PER_SEC;

/*
 * Bury a job that has no attempt left. Of any other, store the rollbacks, which a restart or a dump would lose. Returns
 * false if there is nothing to do, or another transaction is using it.
 */
bool
settle_attempts(MessageTable *messages, const QueueRow *queue, const IndexScan *scan, const MessageRow *row)
{
	const TimestampTz now = GetCurrentTimestamp();
	TimestampTz not_before;
	const int32 aborted =
		failed_delivery_message(messages->install_id, row->log_id, row->order, row_is_own(scan->slot), &not_before);
	const int32 deliveries = row->attempts + aborted;
	const bool is_exhausted = job_is_exhausted(queue, row, deliveries);
	/* the keeper comes by all the time, and would get in the way of the consumer that is about to take it */
	const bool must_store =
		aborted > 0 && (MyBgworkerEntry == nullptr || std::abs(now - not_before) > unattended_after);

	if (aborted > 0)
		agenda_foresee(Chore::clean_up);
	if (message_is_leased(row, now) || !(is_exhausted || must_store) ||
		(aborted > 0 && !failed_delivery_message_is_settled(messages->install_id, row->log_id, row->order,
															row_is_own(scan->slot), aborted)) ||
		job_note_claim(messages, scan->slot) != JobClaim::none)
		return false;
	return try_to_end(job_records_are_altered(), [&] {
		if (!is_exhausted)
			return job_store_rollbacks(messages, queue, row, aborted, Max(not_before - now, 0));
		if (!message_delete_unless_locked(messages, row, scan->snapshot, queue->queue_id))
			return false;
		job_end(messages, queue, row, JobEnd::exhausted, deliveries);
		if (aborted > 0)
			failed_delivery_message_note(messages->install_id, row->log_id, row->order, false, aborted, 0);
		return true;
	});
}

/* Returns false if the step has ended within the stretch. */
bool
bury_in_stretch(Burials *step, MessageTable *messages, const QueueRow *queue, Snapshot snapshot)
{
	BurialPosition *at = step->at;
	const int16 priority = (int16) (priority_high - at->stretch / (int) lengthof(burial_indexes));
	const MarkKey key = {messages->install_id, queue->log_id, priority,
						 burial_indexes[at->stretch % (int) lengthof(burial_indexes)]};
	const bool in_flight = key.index == MarkedIndex::in_flight;
	const int64 last = in_flight ? step->horizon : key.index == MarkedIndex::ready ? keyed_orders - 1 : PG_INT64_MAX;
	/* jobs with a key are read in their order, too, and not by key */
	const MarkedIndex index = in_flight ? MarkedIndex::in_flight : MarkedIndex::ready;
	const int64 mark = Min(scan_mark(&key), step->horizon == DT_NOEND ? marked_scan_peek(&key) : core::mark_nothing);
	int patience = front_patience;
	bool done = true;
	IndexScan scan;

	at->from = std::max<int64>({at->from, mark, key.index == MarkedIndex::keyed ? keyed_orders : core::mark_bottom});
	if (at->from > last || at->from == core::mark_nothing)
		return true;

	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen burial", ALLOCSET_DEFAULT_SIZES);

	message_scan_open(&scan, messages, index, snapshot);
	message_scan_start_until(&scan, index, queue->log_id, priority, at->from, last);
	while ((in_flight || patience-- > 0) && index_scan_next(&scan))
	{
		MessageRow row;

		message_row_read(scan.slot, &row);
		/* max_looks applies only between distinct keys, or each step would revisit the same rows */
		done = step->budget.allows_row() && (step->looks++ < max_looks || message_key(&row) == at->from);
		at->from = message_key(&row);
		if (!done)
			break;

		with_row_context(per_row, [&] {
			if (settle_attempts(messages, queue, &scan, &row))
			{
				step->budget.deleted++;
				patience = front_patience;
			}
		});
	}
	index_scan_close(&scan);
	MemoryContextDelete(per_row);
	return done;
}

/* Returns false if the step has ended within the queue. */
bool
bury_in_queue(Burials *step, const QueueRow *queue)
{
	BurialPosition *at = step->at;
	MessageTable messages;

	if (queue->kind != QueueKind::work)
		return true;
	message_table_open(&messages, RowExclusiveLock);

	Snapshot snapshot = register_latest_snapshot();

	PushActiveSnapshot(snapshot);
	while (at->stretch < burial_stretches && bury_in_stretch(step, &messages, queue, snapshot))
		*at = {at->queue_id, at->stretch + 1};
	PopActiveSnapshot();
	UnregisterSnapshot(snapshot);
	message_table_close(&messages);
	return at->stretch == burial_stretches;
}

/* Keys take turns, so a job with a key may have rolled back far behind the front. log_id 0 stands for all logs. */
void
settle_keyed_rollbacks(int64 log_id)
{
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen burial", ALLOCSET_DEFAULT_SIZES);
	MessageTable messages;
	QueueRow queue = {};
	IndexScan scan;

	message_table_open(&messages, RowExclusiveLock);
	message_scan_open(&scan, &messages, MarkedIndex::ready, nullptr);
	PushActiveSnapshot(scan.snapshot);
	for (const FailedMessage &failed : failed_delivery_messages(messages.install_id))
	{
		if (failed.order < keyed_orders || (log_id != 0 && failed.log_id != log_id))
			continue;
		for (int16 priority = priority_low; priority <= priority_high; priority++)
			if (index_scan_first(&scan, {failed.log_id, priority, failed.order}) &&
				(queue.log_id == failed.log_id || queue_find_by_log(failed.log_id, &queue)))
				with_row_context(per_row, [&] {
					MessageRow row;

					message_row_read(scan.slot, &row);
					(void) settle_attempts(&messages, &queue, &scan, &row);
				});
	}
	PopActiveSnapshot();
	index_scan_close(&scan);
	message_table_close(&messages);
	MemoryContextDelete(per_row);
}

} // namespace

bool
job_records_are_altered()
{
	return is_altered(Table::dead_letters) || is_altered(Table::finished_jobs) || is_altered(Table::job_attempts);
}

bool
exhausted_bury_step(BurialPosition *at, TimestampTz began)
{
	Burials step = {at, began};
	QueueRow queue;

	if (at->queue_id == 0)
		pass.warned = false;
	for (; step.looks < max_looks; step.looks += 2 * burial_stretches)
	{
		if (!queue_find_from(at->queue_id, &queue, true))
		{
			settle_keyed_rollbacks(0);
			return false;
		}
		if (queue.queue_id != at->queue_id)
			*at = {queue.queue_id};
		if (!bury_in_queue(&step, &queue))
			break;
		*at = {queue.queue_id + 1};
	}
	return true;
}

void
exhausted_bury_all(const QueueRow *queue)
{
	BurialPosition at;

	pass.warned = false;
	for (Burials step = {&at, DT_NOEND}; !bury_in_queue(&step, queue);)
		step = {&at, DT_NOEND};
	settle_keyed_rollbacks(queue->log_id);
}

bool
messages_expire_step(bool first, TimestampTz *next)
{
	ExpiryStep step = {GetCurrentTimestamp() + step_time};
	bool done;

	message_table_open(&step.messages, RowExclusiveLock);
	if (first)
		begin_pass(step.messages.install_id);
	step.snapshot = register_latest_snapshot();
	PushActiveSnapshot(step.snapshot);
	done = expire_by_index(&step);
	PopActiveSnapshot();
	UnregisterSnapshot(step.snapshot);
	message_table_close(&step.messages);
	if (done)
		marked_scan_end(&pass.marked, pass.left);
	*next = pass.next;
	return !done;
}

bool
noted_job_end(const QueueRow *queue, const core::Uuid &id, JobNote note)
{
	/* one snapshot, which sees the job in exactly one place */
	Snapshot snapshot = register_latest_snapshot();

	PushActiveSnapshot(snapshot);

	const bool gone = try_to_end(job_records_are_altered(), [&] {
		return end_noted_message(queue, id, snapshot) &&
			   (note != JobNote::cancelled || end_cancelled_letter(queue, id, snapshot));
	});

	PopActiveSnapshot();
	UnregisterSnapshot(snapshot);
	return gone;
}

} // namespace queen
