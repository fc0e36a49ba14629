/*
 * dedup.cpp: deduplication in work queues. See dedup.h.
 *
 * A key's row names the last message that was added with it. Consumers never touch that row: a producer looks up what
 * has become of the message.
 *
 * Raises. Locks, to the end of the transaction: the key's row; then, without waiting, the earlier message or its timer.
 * Runs in backends and the keeper.
 */
#include "workqueue/dedup.h"

#include "message/failed_deliveries.h"
#include "server/expired_rows.h"
#include "server/timed_wait.h"
#include "server/uuids.h"
#include "timer_store/timer_rows.h"
#include "workqueue/keys.h"

namespace queen
{

namespace
{

enum Column : int
{
	col_log_id,
	col_key_hash,
	col_message_id,
	col_enqueued_at,
	cols,
};

/* What has become of a key's message. */
enum class Fate
{
	delayed, /* a timer */
	waiting,
	retrying,
	running, /* or locked by another transaction, which is probably delivering it */
	gone,
	dead, /* or without attempts left */
};

struct Earlier
{
	ItemPointerData key_tid;
	core::Uuid id;
	TimestampTz enqueued_at;
	TimerRow timer;
	MessageRow row;
	int32 rollbacks;
};

void
read_key(TupleTableSlot *slot, Earlier *earlier)
{
	earlier->key_tid = slot->tts_tid;
	earlier->id = uuid_from_datum(slot_datum(slot, col_message_id));
	earlier->enqueued_at = slot_int8(slot, col_enqueued_at);
}

/* Insert the key's row and return false, or lock the existing one. */
bool
lock_or_insert(Relation table, const Datum *values, Earlier *earlier)
{
	Relation index = open_index(table, {col_log_id + 1, col_key_hash + 1}, RowExclusiveLock);
	const IndexKeys keys = {DatumGetInt64(values[col_log_id]), DatumGetUUIDP(values[col_key_hash])};
	const auto read = [&](TupleTableSlot *slot) { read_key(slot, earlier); };
	const bool nulls[cols] = {};
	bool found;

	while (!(found = find_and_lock_row(table, index, keys, LockTupleExclusive, read)) &&
		   !insert_row_unless_exists(table, cols, values, nulls))
	{
		IndexScan scan;

		index_scan_open_dirty(&scan, table, index);
		if (index_scan_first(&scan, keys))
			wait_for_row_owner(&scan);
		index_scan_close(&scan);
	}
	index_close(index, NoLock);
	return found;
}

bool
is_dead(const QueueRow *queue, const core::Uuid &id)
{
	IndexScan scan;
	bool dead;

	index_scan_open(&scan, Table::job_keys, {col_log_id + 1, col_key_hash + 1}, RowExclusiveLock);
	dead = index_scan_first(&scan, {queue->log_id, &id});
	index_scan_close(&scan);
	return dead;
}

TimerName
timer_of(const QueueRow *queue, const core::Uuid &id)
{
	return {&queue->tenant, name_from_cstring(queue->name), name_from_cstring(uuid_text(id))};
}

/*
 * Lock the message unless it is running or gone. It then cannot start before our commit, so it sees the data for which
 * its duplicate was meant.
 */
Fate
lock_earlier(PutTarget *target, TimerTable *timers, Earlier *earlier)
{
	const TimerName name = timer_of(&target->queue, earlier->id);
	const TimestampTz now = GetCurrentTimestamp();
	MessageRow *row = &earlier->row;
	Fate fate = Fate::gone;
	IndexScan scan;

	/* the timer first, since it may be turning into a message */
	if (timer_lock(timers, &name, &earlier->timer, RowWait::everybody) == TimerLock::locked)
		return Fate::delayed;
	message_table_flush(&target->messages);
	message_scan_open(&scan, &target->messages, MarkedIndex::none, nullptr);
	if (index_scan_first(&scan, {&earlier->id}))
	{
		TimestampTz unused;

		message_row_read(scan.slot, row);
		earlier->rollbacks = failed_delivery_message(target->messages.install_id, row->log_id, row->order,
													 row_is_own(scan.slot), &unused);
		if (message_is_leased(row, now))
			fate = Fate::running;
		else if (row->attempts + earlier->rollbacks >= target->queue.options.max_delivery_attempts)
			fate = Fate::dead;
		else if (row->expires_at > now)
			fate = !message_lock(&target->messages, row, scan.snapshot, target->queue.queue_id, false) ? Fate::running
				   : row->attempts + earlier->rollbacks > 0											   ? Fate::retrying
																									   : Fate::waiting;
	}
	index_scan_close(&scan);
	return fate == Fate::gone && is_dead(&target->queue, earlier->id) ? Fate::dead : fate;
}

bool
is_in_window(const QueueOptions *options, const Earlier *earlier)
{
	return earlier->enqueued_at + options->dedup_window > GetCurrentTimestamp();
}

bool
is_duplicate(const QueueOptions *options, const Earlier *earlier, Fate fate)
{
	if (options->dedup_until == DedupUntil::window)
		return is_in_window(options, earlier) && fate != Fate::dead;
	return fate <= (options->dedup_until == DedupUntil::delivered ? Fate::waiting : Fate::running);
}

/* Lock the earlier message, and delete it if it is replaced. Returns whether the new one is a duplicate of it. */
bool
meet_earlier(PutTarget *target, Earlier *earlier, DuplicateJob action, WorkMessage *message)
{
	TimerTable timers;

	timer_table_open(&timers, RowExclusiveLock);

	const Fate fate = lock_earlier(target, &timers, earlier);
	const bool duplicate = is_duplicate(&target->queue.options, earlier, fate);
	const bool replace = duplicate && action == DuplicateJob::replace;

	if (replace && fate == Fate::delayed)
		timer_delete(&timers, &earlier->timer);
	else if (fate == Fate::waiting || fate == Fate::retrying)
	{
		if (!replace)
			message_leave(&target->messages, &earlier->row, target->queue.queue_id);
		else
		{
			message_delete(&target->messages, &earlier->row, target->queue.queue_id);
			/*
			 * Keep the position, or a message that is replaced often would never reach the front. But rollbacks and
			 * permits are counted by the order, and must not pass to a different job.
			 */
			if (fate == Fate::waiting && earlier->row.key_hash == key_hash_of(key_of(message->headers)))
				message->order = earlier->row.order;
		}
	}
	timer_table_close(&timers);
	return duplicate;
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
	Relation table = open_table(Table::job_keys, RowExclusiveLock);
	const Datum values[cols] = {Int64GetDatum(target->queue.log_id),
								uuid_to_datum(core::key_hash({(const uint8 *) dedup_key.data, (Size) dedup_key.size})),
								uuid_to_datum(message->id), TimestampTzGetDatum(target->now)};
	const bool nulls[cols] = {};
	bool duplicate = false;
	bool found = false;
	Earlier earlier;

	if (!within_flush_timeout([&] {
			found = lock_or_insert(table, values, &earlier);
			duplicate = found && meet_earlier(target, &earlier, action, message);
		}))
		ereport(ERROR,
				(errcode(errcode_flush_timeout),
				 errmsg("could not lock dedup_key \"%s\" of queue \"%s\" within queen.flush_timeout",
						name_to_cstring(dedup_key), target->queue.name),
				 errdetail("Another open transaction has used the same key."), errhint("Retry the transaction.")));
	if (duplicate && action == DuplicateJob::error)
		ereport(ERROR,
				(errcode(ERRCODE_UNIQUE_VIOLATION), errmsg("duplicate message in queue \"%s\"", target->queue.name),
				 errdetail("Message %s has dedup_key \"%s\".", uuid_text(earlier.id), name_to_cstring(dedup_key)),
				 errhint("Pass on_duplicate => 'drop' or 'replace' to avoid this error.")));
	duplicate &= action == DuplicateJob::drop;
	if (duplicate)
		message->id = earlier.id;
	else if (found)
		update_row(table, earlier.key_tid, cols, values, nulls);
	table_close(table, NoLock);
	return !duplicate;
}

void
work_dedup_note_death(const QueueRow *queue, Datum message_id)
{
	if (queue->options.dedup_until != DedupUntil::window)
		return;

	Relation table = open_table(Table::job_keys, RowExclusiveLock);
	const Datum values[cols] = {Int64GetDatum(queue->log_id), message_id, message_id,
								TimestampTzGetDatum(GetCurrentTimestamp())};
	const bool nulls[cols] = {};

	(void) insert_row_unless_exists(table, cols, values, nulls);
	table_close(table, NoLock);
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
		const int64 log_id = slot_int8(slot, col_log_id);
		Earlier earlier;

		if (log_id != queue.log_id && !queue_find_by_log(&queues, log_id, &queue))
			return true;
		read_key(slot, &earlier);
		if (queue.options.dedup_until == DedupUntil::window)
			return !is_in_window(&queue.options, &earlier);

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
