/*
 * take_row.cpp: delivering or burying one message. See take_row.h.
 *
 * Raises. Locks: the row, without waiting, to the end of the transaction. Runs in backends.
 */
#include "workqueue/take/take_row.h"

#include "message/failed_deliveries.h"
#include "queue/event_counts.h"
#include "workqueue/end/compensation.h"
#include "workqueue/end/ending.h"
#include "workqueue/rows/delivery_rows.h"
#include "workqueue/rows/receipts.h"
#include "workqueue/take/fairness.h"
#include "workqueue/take/take_limits.h"

namespace queen
{

namespace
{

/* A call buries at most this many messages, or max_messages if that is more, so that they do not pile up. */
constexpr int64 max_burials = 100;

/* When a waiter looks again at a message that a producer holds. */
constexpr int64 held_retry = USECS_PER_SEC;

/* Skip a message that must be delivered alone. A later call will start with it. */
RowOutcome
pass_by(Take *take, const MessageRow *row, TimestampTz since = DT_NOBEGIN)
{
	/* one that can come back forever must not stay the oldest */
	if (row->in_flight && row->returns.uncounted > 0)
		since = Max(since, row->visible_at);
	since = Max(since, DatumGetTimestampTz(row->values[message_col_enqueued_at]));
	if (since < take->passed.since)
		take->passed = {message_mark(&take->messages, row), message_key(row), since, row->order};
	return RowOutcome::left;
}

/* End a message that was replaced or has no attempts left. */
RowOutcome
bury(Take *take, const MessageRow *row, JobEnd end, int32 deliveries, int32 aborted, Snapshot snapshot)
{
	Assert(!take->look_only);
	Assert(take->burials <= Max(max_burials, take->max_messages));
	if (aborted == 0 && take->burials == Max(max_burials, take->max_messages))
		return RowOutcome::left;
	/* after rollbacks, bury it alone: failing deliveries in the same call would undo the burial again and again */
	if (aborted != 0 && has_delivered(take))
		return pass_by(take, row);
	if (!message_delete_unless_locked(&take->messages, row, snapshot, take->queue->queue_id))
		return RowOutcome::gone;
	/* its successor may look for a job that this call has delivered */
	message_moves_flush(&take->messages);
	job_end(&take->messages, take->queue, row, end, deliveries);
	if (aborted == 0)
	{
		take->burials++;
		return RowOutcome::gone;
	}
	failed_delivery_message_note(take->messages.install_id, row->log_id, row->order, false, aborted, 0);
	take->taken.must_commit = true;
	take->taken.alone = true;
	return RowOutcome::gone;
}

/* Retries come before new messages, unless there are keys among which to take turns. */
bool
needs_turn(const Take *take, const MessageRow *row)
{
	const KeyRotation *rotation = take->rotation;

	return rotation != nullptr && !take->past_rate && (key_rotation_is_needed(rotation) || row->key_hash != 0);
}

/* Is the count of its rollbacks final? */
bool
is_settled(Take *take, const MessageRow *row, bool own, int32 aborted)
{
	if (failed_delivery_message_is_settled(take->messages.install_id, row->log_id, row->order, own, aborted))
		return true;
	look_again_at(take, take->now + failed_delivery_settling);
	return false;
}

/* Another delivery has rolled back, and was not counted when we looked. Restore the row, and release it soon. */
RowOutcome
undo_delivery(Take *take, MessageRow before)
{
	MessageRow written;

	admission_end(&take->admission, 0, 0);
	message_table_flush(&take->messages);
	(void) find_row(take->messages.table, take->messages.by_id, {DatumGetUUIDP(before.values[message_col_id])},
					[&](TupleTableSlot *slot) {
						message_row_read(slot, &written);
						before.tid = written.tid;
						before.values[message_col_shard] = written.values[message_col_shard];
						(void) message_update_unless_locked(&take->messages, &written, &before, take->queue->queue_id);
					});
	take->taken.must_commit = take->taken.alone = true;
	return RowOutcome::gone;
}

/* The row of a job whose lease has ended, without that delivery if it was no attempt. */
MessageRow
without_unstarted(MessageRow row)
{
	if (delivery_is_no_attempt(row.tag))
	{
		message_uncount_attempt(&row);
		row.tag = {.unreported = row.tag.unreported - 1};
		row.nulls[message_col_receipt] = true;
	}
	return row;
}

/* Of its last delivery, or of its wait for a step. */
void
record_timeout(MessageRow *row)
{
	job_record_timeout(row);
	if (!row->nulls[message_col_awaited_step])
		message_end_wait(row, row->visible_at);
}

int64
key_in(TupleTableSlot *slot)
{
	return slot_attisnull(slot, message_col_key_hash + 1) ? ledger::no_key : slot_int8(slot, message_col_key_hash);
}

/* A limit has refused the job. If it is due, it must not stay in the way of redeliveries that the limit lets pass. */
RowOutcome
refuse(Take *take, TupleTableSlot *slot, const MessageRow *row)
{
	if (!row->in_flight || take->at_limit || !(only_new_jobs_are_refused(take) || take->past_rate))
		return RowOutcome::refused;
	take->set_aside++;
	return line_up(take, slot);
}

} // namespace

RowOutcome
take_row(Take *take, TupleTableSlot *slot, Snapshot snapshot)
{
	const QueueOptions *options = &take->queue->options;
	TimestampTz not_before;
	pg_uuid_t receipt;
	MessageRow before;
	MessageRow row;
	int32 deliveries;
	int32 aborted;
	bool alone;
	bool written;

	Assert(!is_done(take));
	if (row_is_taken(slot))
		return RowOutcome::gone;
	message_row_read(slot, &before);

	const bool own = row_is_own(slot);
	const JobClaim claim = job_note_claim(&take->messages, slot);

	if (claim == JobClaim::held)
	{
		/* the end of the producer's transaction may wake no one */
		look_again_at(take, take->now + held_retry);
		return RowOutcome::later;
	}
	if (claim == JobClaim::compensation)
	{
		take->taken.must_commit = true;
		if (!take->look_only)
			(void) compensation_try_to_begin(&take->messages, take->queue, slot, snapshot);
		return take->look_only ? RowOutcome::left : RowOutcome::gone;
	}
	aborted = failed_delivery_message(take->messages.install_id, before.log_id, before.order, own, &not_before);
	if (aborted > 0 && !is_settled(take, &before, own, aborted))
		return RowOutcome::later;
	row = without_unstarted(before);
	deliveries = row.attempts + aborted;

	const int32 limit = job_max_attempts(take->queue, &row);
	const JobEnd end = job_due_end(take->queue, &row, claim, deliveries, take->now);

	/* the cleaner ends it, because there may be millions */
	if (end == JobEnd::expired)
		return RowOutcome::gone;
	if (aborted > 0 && end == JobEnd::none && job_must_store_rollbacks(take->queue, not_before - take->now))
	{
		take->taken.must_commit = true;
		if (take->look_only)
			return RowOutcome::left;
		(void) job_store_rollbacks(&take->messages, take->queue, &before, aborted, not_before - take->now);
		return RowOutcome::gone;
	}
	if (aborted > 0 && not_before > take->now)
	{
		look_again_at(take, not_before);
		return RowOutcome::later;
	}
	if (end == JobEnd::none && needs_turn(take, &before))
		return RowOutcome::queued;
	if (take->look_only)
	{
		if (limits_refuse_job(take, &before))
			return refuse(take, slot, &before);
		take->taken.count++;
		return RowOutcome::left;
	}
	if (end != JobEnd::none)
		return bury(take, &before, end, deliveries, claim != JobClaim::none ? 0 : aborted, snapshot);
	/* deliver it alone after a rollback and on its last attempt, so that it cannot fail other messages */
	alone = deliveries > 0 && (aborted > 0 || deliveries + 1 >= limit || job_was_rolled_back(&before));
	alone |= take->worker != nullptr && delivery_runs_alone(row.tag.unreported, deliveries + 1 >= limit);
	if (keeps_rolling_back(take, &before, aborted, &not_before))
	{
		if (take->chosen == nullptr)
			return limits_refuse_job(take, &before) ? refuse(take, slot, &before) : pass_by(take, &before, not_before);
		alone = true;
	}
	if (alone && has_begun_batch(take))
		return pass_by(take, &before);
	if (must_yield(take, &before, alone))
		return RowOutcome::yields;
	if (!limits_admit(take, &before))
		return refuse(take, slot, &before);

	record_timeout(&row);
	row.tag = new_delivery_tag(take->worker, row.tag.unreported, deliveries + 1, limit);
	receipt_mint(&receipt);
	row.in_flight = true;
	row.attempts = deliveries + 1;
	row.visible_at = take->now + take->visibility;
	row.values[message_col_receipt] = UUIDPGetDatum(&receipt);
	row.values[message_col_delivered_at] = TimestampTzGetDatum(take->now);
	/* in the tables of 1.4, a message that was in flight before stays where it is counted */
	if (!before.in_flight)
		row.values[message_col_shard] = Int16GetDatum(take->shard);
	row.nulls[message_col_receipt] = row.nulls[message_col_delivered_at] = false;
	written = write_delivery(take, slot, &before, &row);
	if (written && !is_settled(take, &before, own, aborted))
		return undo_delivery(take, before);
	admission_end(&take->admission, written, written ? row.visible_at : 0);
	if (!written)
		return RowOutcome::gone;
	if (!delivery_is_no_attempt(before.tag))
		job_count_unreported(take->queue, &before, deliveries);
	/* the last attempt has no retry delay, since only a burial follows */
	failed_delivery_message_note(take->messages.install_id, row.log_id, row.order, true, aborted,
								 row.attempts < limit ? retry_delay_of(options, row.attempts) : 0);
	event_note_work(take->messages.install_id, take->queue->queue_id, row.priority, Event::delivered, 1);
	if (deliveries > 0)
		event_note_work(take->messages.install_id, take->queue->queue_id, row.priority, Event::redelivered, 1);
	type_note_start(take->queue, &before, row.attempts, take->now);
	if (take->worker != nullptr)
		put_worker_delivery(take->worker, take->queue, &row, limit);
	else
		put_delivery(take->fcinfo, take->queue, &row);
	fairness_note_delivery(take, &before);
	take->taken.count++;
	take->taken.alone = alone;
	Assert(!alone || take->taken.count == 1);
	return RowOutcome::gone;
}

RowOutcome
queue_retry(Take *take, TupleTableSlot *slot)
{
	const int64 key = key_in(slot);

	if (!has_enough_retries(take))
		take->rotation->retries.append({key, slot->tts_tid});
	else if (key != ledger::no_key)
		return line_up(take, slot);
	return RowOutcome::queued;
}

RowOutcome
line_up(Take *take, TupleTableSlot *slot)
{
	MessageRow before;

	take->taken.must_commit = true;
	if (take->look_only)
		return RowOutcome::left;
	message_row_read(slot, &before);

	MessageRow row = without_unstarted(before);

	record_timeout(&row);
	/* a job without a key comes here only before its first delivery, and a READY one must have no error */
	if (row.key_hash == 0)
		row.nulls[message_col_last_error] = true;
	else
		choose_place_in_line(take, &row);
	row.in_flight = false;
	if (message_update_unless_locked(&take->messages, &before, &row, take->queue->queue_id) &&
		!delivery_is_no_attempt(before.tag))
		job_count_unreported(take->queue, &before, before.attempts);
	return RowOutcome::gone;
}

} // namespace queen
