/*
 * dedup.cpp: deduplication in work queues. See dedup.h.
 *
 * A key's row names the last message that was added with it. Consumers do not touch that row: a producer looks up what
 * has become of the message.
 *
 * Raises. Locks, to the end of the transaction: the key's row; then, without waiting, the earlier message or its timer.
 * Runs in backends and the keeper.
 */
#include "workqueue/put/dedup.h"

#include "message/failed_deliveries.h"
#include "server/calls/uuids.h"
#include "server/clock_steps.h"
#include "server/tables/expired_rows.h"
#include "server/transactions/timed_wait.h"
#include "workqueue/end/cleaner.h"
#include "workqueue/end/ending.h"
#include "workqueue/end/history.h"
#include "workqueue/put/survivor.h"
#include "workqueue/rows/keys.h"

namespace queen
{

namespace
{

/* What has become of a key's message. */
enum class Fate
{
	delayed, /* a timer */
	waiting,
	retrying,
	running, /* or locked by another transaction, which is probably delivering it */
	done,
	lost, /* it has ended, or will end, without doing its work */
};

struct Earlier
{
	ItemPointerData key_tid;
	core::Uuid id;
	TimestampTz enqueued_at;
	TimerRow timer;
	IndexScan scan;
	MessageRow row; /* points into the scan */
};

void
read_key(TupleTableSlot *slot, Earlier *earlier)
{
	earlier->key_tid = slot->tts_tid;
	earlier->id = uuid_from_datum(slot_datum(slot, job_key_col_message_id));
	earlier->enqueued_at = slot_int8(slot, job_key_col_enqueued_at);
}

/* Insert the key's row and return false, or lock the existing one. */
bool
lock_or_insert(Relation table, const Datum *values, Earlier *earlier)
{
	Relation index = open_index(table, {job_key_col_log_id + 1, job_key_col_hash + 1}, RowExclusiveLock);
	const IndexKeys keys = {DatumGetInt64(values[job_key_col_log_id]), DatumGetUUIDP(values[job_key_col_hash])};
	const auto read = [&](TupleTableSlot *slot) { read_key(slot, earlier); };
	const bool nulls[job_key_cols] = {};
	bool found;

	while (!(found = find_and_lock_row(table, index, keys, LockTupleExclusive, read)) &&
		   !insert_row_unless_exists(table, job_key_cols, values, nulls))
	{
		IndexScan scan;

		index_scan_open_dirty(&scan, table, index);
		if (index_scan_first(&scan, keys))
			wait_for_row_owner(&scan);
		index_scan_close(&scan);
	}
	index_close(index, RowExclusiveLock);
	return found;
}

TimerName
timer_of(const QueueRow *queue, const core::Uuid &id)
{
	return {&queue->tenant, name_from_cstring(queue->name), name_from_cstring(uuid_text(id))};
}

/* The fate of the message in the earlier job's scan. Returns false if it has changed since. */
bool
lock_message(PutTarget *target, Earlier *earlier, Fate *fate)
{
	const TimestampTz now = GetCurrentTimestamp();
	TupleTableSlot *slot = earlier->scan.slot;
	MessageRow *row = &earlier->row;
	TimestampTz unused;

	message_row_read(slot, row);
	*fate = Fate::lost;
	/* a cancelled job stands for no duplicate, even while it is still running */
	if (job_note_claim(target->messages.table, slot) != JobClaim::none &&
		job_note_await_cancel(row->log_id, earlier->id))
		return true;

	const int32 deliveries = row->attempts + failed_delivery_message(target->messages.install_id, row->log_id,
																	 row->order, row_is_own(slot), &unused);

	*fate = Fate::running;
	if (message_is_leased(row, now))
		return true;
	if (job_due_end(&target->queue, row, JobClaim::none, deliveries, now) != JobEnd::none)
		*fate = Fate::lost;
	else if (message_lock(&target->messages, row, earlier->scan.snapshot, target->queue.queue_id, false))
		*fate = deliveries > 0 || !message_is_undelivered(row) ? Fate::retrying : Fate::waiting;
	return *fate != Fate::running || row_is_locked(slot);
}

/*
 * Lock the message unless it is running or gone. It then cannot start before our commit, so it sees the data for which
 * its duplicate was meant. Opens earlier->scan.
 */
Fate
lock_earlier(PutTarget *target, TimerTable *timers, Earlier *earlier)
{
	const TimerName name = timer_of(&target->queue, earlier->id);
	/* the timer first, since it may be turning into a message */
	const bool delayed = timer_lock(timers, &name, &earlier->timer, RowWait::everybody) == TimerLock::locked &&
						 uuid_from_datum(earlier->timer.values[timer_col_message_id]) == earlier->id;

	message_table_flush(&target->messages);
	for (Fate fate = Fate::delayed;; index_scan_close(&earlier->scan))
	{
		message_scan_open(&earlier->scan, &target->messages, MarkedIndex::none, nullptr);
		if (delayed)
			return fate;
		/* an imported key can name the job of another queue */
		if (!index_scan_first(&earlier->scan, {&earlier->id}) ||
			slot_int8(earlier->scan.slot, message_col_log_id) != target->queue.log_id)
			return job_note_exists(target->queue.log_id, earlier->id, JobNote::lost) ? Fate::lost : Fate::done;
		if (lock_message(target, earlier, &fate))
			return fate;
	}
}

bool
is_in_window(const QueueOptions *options, const Earlier *earlier)
{
	return earlier->enqueued_at + options->dedup_window > GetCurrentTimestamp();
}

bool
is_duplicate(const PutTarget *target, const Earlier *earlier, Fate fate, DuplicateJob action,
			 const WorkMessage *message)
{
	const QueueOptions *options = &target->queue.options;

	/* if this delivery fails, there will be no other */
	if (fate == Fate::running && action != DuplicateJob::replace && earlier->row.expires_at <= target->now)
		return false;
	if (options->dedup_until == DedupUntil::window)
		return is_in_window(options, earlier) && fate != Fate::lost;
	if (options->dedup_until == DedupUntil::delivered)
		return fate <= Fate::waiting;
	/* a job that is running cannot stand for one with a time of its own, such as its own next run */
	if (fate == Fate::running && action == DuplicateJob::drop)
		return !message->scheduled;
	return fate <= Fate::running;
}

/* Let a job that a consumer has start again only after our commit, and tell waiting consumers of that. */
void
hold_running(PutTarget *target, const Earlier *earlier)
{
	job_note_hold(target->queue.log_id, earlier->id);
	message_leave(&target->messages, &earlier->row, target->queue.queue_id);
}

void
replace_earlier(PutTarget *target, TimerTable *timers, Earlier *earlier, Fate fate, WorkMessage *message)
{
	if (fate == Fate::delayed)
	{
		history_add_delayed(&target->queue, &earlier->timer, "replaced");
		timer_delete(timers, &earlier->timer);
	}
	else if (fate == Fate::running)
	{
		hold_running(target, earlier);
		job_note_add(target->queue.log_id, earlier->id, JobNote::replaced);
	}
	else if (fate != Fate::done)
	{
		message_delete(&target->messages, &earlier->row, target->queue.queue_id);
		job_end(&target->messages, &target->queue, &earlier->row, JobEnd::replaced, earlier->row.attempts);
		/*
		 * Keep the position, or a message that is replaced often would never reach the front. But rollbacks and
		 * permits are counted by the order, and must not pass to a different job.
		 */
		if (fate == Fate::waiting && earlier->row.key_hash == key_hash_of(key_of(message->headers)))
			message->order = earlier->row.order;
	}
}

void
keep_earlier(PutTarget *target, TimerTable *timers, Earlier *earlier, Fate fate, const Successor *duplicate)
{
	if (fate == Fate::delayed)
		survivor_merge_delayed(target, timers, &earlier->timer, &duplicate->message);
	else if (fate == Fate::running)
	{
		hold_running(target, earlier);
		survivor_merge_running(target, &earlier->row, &duplicate->message);
		if (target->queue.options.dedup_until == DedupUntil::done)
			successor_remember(earlier->id, duplicate);
	}
	else if (fate != Fate::done)
		survivor_merge_waiting(target, &earlier->row, &duplicate->message);
}

/* Lock the earlier message, and replace or keep it. Returns whether the new one is a duplicate of it. */
bool
meet_earlier(PutTarget *target, Earlier *earlier, const core::Uuid &key_hash, DuplicateJob action, WorkMessage *message)
{
	const Successor dropped = {key_hash, *message};
	TimerTable timers;

	timer_table_open(&timers, RowExclusiveLock);

	const Fate fate = lock_earlier(target, &timers, earlier);
	const bool duplicate = is_duplicate(target, earlier, fate, action, message);

	if (duplicate && action == DuplicateJob::replace)
		replace_earlier(target, &timers, earlier, fate, message);
	else if (duplicate && action == DuplicateJob::drop)
		keep_earlier(target, &timers, earlier, fate, &dropped);
	else if (fate == Fate::waiting || fate == Fate::retrying)
		message_leave(&target->messages, &earlier->row, target->queue.queue_id);
	index_scan_close(&earlier->scan);
	timer_table_close(&timers);
	message->duplicate = duplicate;
	return duplicate;
}

/* Give the key to the message, unless it is a duplicate that does not replace. Returns whether it is such a one. */
bool
claim(PutTarget *target, const core::Uuid &key_hash, DuplicateJob action, WorkMessage *message)
{
	Relation table = open_table(Table::job_keys, RowExclusiveLock);
	const Datum values[job_key_cols] = {Int64GetDatum(target->queue.log_id), uuid_to_datum(key_hash),
										uuid_to_datum(message->id), TimestampTzGetDatum(target->now)};
	const bool nulls[job_key_cols] = {};
	Earlier earlier;
	const bool found = lock_or_insert(table, values, &earlier);
	const bool refused =
		found && meet_earlier(target, &earlier, key_hash, action, message) && action != DuplicateJob::replace;

	if (refused)
		message->id = earlier.id;
	else if (found)
		update_row(table, earlier.key_tid, job_key_cols, values, nulls);
	table_close(table, NoLock);
	return refused;
}

} // namespace

DuplicateJob
duplicate_job_argument(FunctionCallInfo fcinfo, int argno)
{
	constexpr const char *names[] = {"drop", "replace", "error"};
	const char *given;

	if (argno >= PG_NARGS())
		return DuplicateJob::drop;
	if (PG_ARGISNULL(argno))
		raise_null_argument("on_duplicate");
	given = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	for (Size i = 0; i < lengthof(names); i++)
		if (strcmp(given, names[i]) == 0)
			return (DuplicateJob) i;
	ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("invalid value \"%s\" for on_duplicate", given),
					errhint("Valid values are drop, replace, and error.")));
	pg_unreachable();
}

bool
work_dedup_claim(PutTarget *target, Name dedup_key, DuplicateJob action, WorkMessage *message)
{
	const core::Uuid key_hash = core::key_hash({(const uint8 *) dedup_key.data, (Size) dedup_key.size});
	bool refused = false;

	if (!within_flush_timeout([&] { refused = claim(target, key_hash, action, message); }))
		ereport(ERROR,
				(errcode(errcode_flush_timeout),
				 errmsg("could not lock dedup_key \"%s\" of queue \"%s\" within queen.flush_timeout",
						name_to_cstring(dedup_key), target->queue.name),
				 errdetail("Another open transaction has used the same key."), errhint("Retry the transaction.")));
	if (refused && action == DuplicateJob::error)
		ereport(ERROR,
				(errcode(ERRCODE_UNIQUE_VIOLATION), errmsg("duplicate message in queue \"%s\"", target->queue.name),
				 errdetail("Message %s has dedup_key \"%s\".", uuid_text(message->id), name_to_cstring(dedup_key)),
				 errhint("Pass on_duplicate => 'drop' or 'replace' to avoid this error.")));
	return !refused;
}

bool
work_dedup_has_passed(const QueueRow *queue, Name dedup_key, const core::Uuid &from)
{
	const core::Uuid key_hash = core::key_hash({(const uint8 *) dedup_key.data, (Size) dedup_key.size});
	Relation table = open_table(Table::job_keys, RowExclusiveLock);
	Relation index = open_index(table, {job_key_col_log_id + 1, job_key_col_hash + 1}, RowExclusiveLock);
	Earlier holder;
	const bool found = find_and_lock_row(table, index, {queue->log_id, &key_hash}, LockTupleExclusive,
										 [&](TupleTableSlot *slot) { read_key(slot, &holder); });
	PutTarget target;
	TimerTable timers;

	index_close(index, RowExclusiveLock);
	table_close(table, NoLock);
	if (!found || holder.id == from)
		return false;
	put_open(&target, &queue->tenant, name_from_cstring(queue->name), false);
	timer_table_open(&timers, RowExclusiveLock);

	const Fate fate = lock_earlier(&target, &timers, &holder);

	if (fate == Fate::waiting || fate == Fate::retrying)
		message_leave(&target.messages, &holder.row, queue->queue_id);
	index_scan_close(&holder.scan);
	timer_table_close(&timers);
	put_close(&target);
	return fate < Fate::running;
}

void
work_dedup_continue(const QueueRow *queue, const core::Uuid &ended)
{
	const Successor *successor = successor_of(ended);
	PutTarget target;

	if (successor == nullptr)
		return;

	WorkMessage message = successor->message;

	put_open(&target, &queue->tenant, name_from_cstring(queue->name), false);
	/* we have held the key's row since the duplicate was dropped */
	if (!claim(&target, successor->key_hash, DuplicateJob::drop, &message))
		put_message(&target, &message);
	put_close(&target);
}

bool
work_dedup_expire_step(BlockNumber *next)
{
	constexpr BlockNumber blocks = 32; /* each row costs index lookups */
	MessageTable messages;
	QueueTable queues;
	TimerTable timers;
	QueueRow queue = {};
	bool more;

	queue_table_open(&queues, AccessShareLock);
	timer_table_open(&timers, AccessShareLock);
	message_table_open(&messages, AccessShareLock);

	const auto is_expired = [&](TupleTableSlot *slot) {
		const int64 log_id = slot_int8(slot, job_key_col_log_id);
		Earlier earlier;

		if (log_id != queue.log_id && !queue_find_by_log(&queues, log_id, &queue))
			return true;
		read_key(slot, &earlier);
		if (job_note_is_row(slot, JobNote::cancelled))
			return cancelled_job_end(&queue, earlier.id);

		/* a note stays for both, in case dedup_until is changed */
		const bool by_window = queue.options.dedup_until == DedupUntil::window;
		const bool is_note = job_note_is_row(slot);

		if ((by_window || is_note) &&
			least_age(earlier.enqueued_at, GetCurrentTimestamp()) < queue.options.dedup_window)
			return false;
		if (by_window && !is_note)
			return true;

		const TimerName name = timer_of(&queue, earlier.id);

		return index_count_rows(timers.table, timers.by_key, {name.tenant, name.queue, name.key}) == 0 &&
			   index_count_rows(messages.table, messages.by_id, {&earlier.id}) == 0;
	};

	more = sweep_step(Table::job_keys, next, is_expired, blocks);
	message_table_close(&messages);
	timer_table_close(&timers);
	queue_table_close(&queues);
	return more;
}

} // namespace queen
