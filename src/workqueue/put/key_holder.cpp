/*
 * key_holder.cpp: locking a dedup_key and its job. See key_holder.h.
 *
 * Raises. Locks: the key's turn, briefly; then, to the end of the transaction, the job's row or timer and the key's row.
 * Runs in backends and in the process that fires timers.
 */
#include "workqueue/put/key_holder.h"

#include <array>

#include "message/failed_deliveries.h"
#include "server/calls/uuids.h"
#include "server/transactions/locks.h"
#include "timer_store/timer_wakeup.h"
#include "workqueue/end/ending.h"
#include "workqueue/rows/receipts.h"

namespace queen
{

namespace
{

constexpr bool no_nulls[job_key_cols] = {};

std::array<Datum, job_key_cols>
values_of(const PutTarget *target, const JobKey &key)
{
	return {Int64GetDatum(target->queue.log_id), uuid_to_datum(key.hash), uuid_to_datum(key.id),
			TimestampTzGetDatum(key.enqueued_at)};
}

bool
is_ours(TupleTableSlot *key)
{
	return row_is_own(key) || row_is_locked_by_us(key);
}

/* The state of a call. */
struct KeyLock
{
	PutTarget *target;
	const JobKey *wanted;
	KeyHolder *holder;
	Relation index;
	LOCKTAG turn;
	bool has_turn;
	bool is_ours;		   /* since an earlier call of this transaction */
	TransactionId blocker; /* invalid if it has ended already */
};

enum class KeyStep
{
	locked,
	inserted,
	await_insertion,
	await_turn,
	await_blocker,
};

void
end_turn(KeyLock *lock)
{
	if (std::exchange(lock->has_turn, false))
		lock_release(lock->turn, ExclusiveLock);
}

/* This and the next function set the holder's fate, or return false if it depends on the blocker. */
bool
lock_message(KeyLock *lock)
{
	const TimestampTz now = GetCurrentTimestamp();
	MessageTable *messages = &lock->target->messages;
	const QueueRow *queue = &lock->target->queue;
	KeyHolder *holder = lock->holder;
	TupleTableSlot *slot = holder->scan.slot;
	MessageRow *row = &holder->row;
	const JobClaim claim = job_note_claim(messages, slot);

	message_row_read(slot, row);
	holder->fate = Fate::lost;
	/* such a job stands for no duplicate, even while it is still running */
	if (claim > JobClaim::held || (row->flow & flow_cancelled) != 0 ||
		(claim == JobClaim::held && job_note_exists(row->log_id, holder->key.id, JobNote::replaced)))
		return true;
	/* a cancellation that began after we had the key counts as coming after us */
	if (claim == JobClaim::held && !lock->is_ours && job_note_find_cancel(row->log_id, holder->key.id, &lock->blocker))
		return !TransactionIdIsValid(lock->blocker);

	const int32 deliveries = row->attempts + failed_delivery_message(messages->install_id, row->log_id, row->order,
																	 row_is_own(slot), &holder->not_before);

	holder->fate = Fate::running;
	/* nobody else can have had a row that this transaction has written */
	if (message_is_leased(row, now) || (message_has_receipt(row) && row_is_own(slot)))
		return true;
	if (job_due_end(queue, row, JobClaim::none, deliveries, now) != JobEnd::none)
		holder->fate = Fate::lost;
	else if (message_lock(messages, row, holder->scan.snapshot, queue->queue_id, false))
		holder->fate = deliveries > 0 || !(message_is_undelivered(row) || (row->flow & flow_needs_unmet) != 0)
						   ? Fate::retrying
						   : Fate::waiting;
	return holder->fate != Fate::running || row_is_locked(slot);
}

bool
lock_job(KeyLock *lock)
{
	KeyHolder *holder = lock->holder;
	const QueueRow *queue = &lock->target->queue;
	const core::Uuid &id = holder->key.id;
	const TimerName name = job_timer_name(queue, id);
	/* the timer first, since it may be turning into a message */
	const TimerLock timer = keyed_row_lock(&holder->timers, &name, RowWait::nobody, &holder->timer);

	message_table_flush(&lock->target->messages);
	message_scan_open(&holder->scan, &lock->target->messages, MarkedIndex::none, nullptr);
	if (timer == TimerLock::held)
	{
		(void) find_row(holder->timers.table, holder->timers.by_key, {name.tenant, name.queue, name.key},
						[&](TupleTableSlot *slot) { lock->blocker = row_locker(slot); });
		return false;
	}
	if (timer == TimerLock::locked)
		timer_wakeup_note(DatumGetTimestampTz(holder->timer.values[timer_col_visible_at]));
	if (id == lock->wanted->id)
		holder->fate = Fate::done;
	else if (timer == TimerLock::locked && uuid_from_datum(holder->timer.values[timer_col_message_id]) == id)
		holder->fate = Fate::delayed;
	/* an imported key can name the job of another queue */
	else if (index_scan_first(&holder->scan, {&id}) &&
			 slot_int8(holder->scan.slot, message_col_log_id) == queue->log_id)
		return lock_message(lock);
	else
		holder->fate = job_note_exists(queue->log_id, id, JobNote::lost) ? Fate::lost : Fate::done;
	return true;
}

/* Lock the key's row, which the scan has found, and its job. Waits only for a cleanup that is deleting that row. */
KeyStep
lock_both(KeyLock *lock, const IndexScan *key)
{
	KeyHolder *holder = lock->holder;

	lock->is_ours = is_ours(key->slot);
	if (!lock->is_ours && !lock->has_turn)
		lock->has_turn = lock_try(lock->turn, ExclusiveLock);
	if (!lock->is_ours && !lock->has_turn)
		return KeyStep::await_turn;
	if (row_is_taken(key->slot))
	{
		lock->blocker = row_locker(key->slot);
		return KeyStep::await_blocker;
	}
	holder->key_tid = key->slot->tts_tid;
	holder->key = job_key_read(key->slot);
	timer_table_open(&holder->timers, RowExclusiveLock);
	if (lock_job(lock))
	{
		if (lock_row(holder->keys, &holder->key_tid, key->snapshot, true) == TM_Ok)
			return KeyStep::locked;
		key_holder_leave(lock->target, holder);
	}
	index_scan_close(&holder->scan);
	timer_table_close(&holder->timers);
	/* the transaction that has the job may want the key next */
	end_turn(lock);
	return KeyStep::await_blocker;
}

KeyStep
try_once(KeyLock *lock)
{
	Relation keys = lock->holder->keys;
	KeyStep step = KeyStep::await_insertion;
	IndexScan scan;

	lock->blocker = InvalidTransactionId;
	index_scan_open(&scan, keys, lock->index);
	if (index_scan_first(&scan, {lock->target->queue.log_id, &lock->wanted->hash}))
		step = lock_both(lock, &scan);
	else if (insert_row_unless_exists(keys, job_key_cols, values_of(lock->target, *lock->wanted).data(), no_nulls))
		step = KeyStep::inserted;
	index_scan_close(&scan);
	return step;
}

void
await(KeyLock *lock, KeyStep step)
{
	if (step == KeyStep::await_turn)
	{
		lock_wait(lock->turn, ExclusiveLock);
		lock->has_turn = true;
	}
	else if (step == KeyStep::await_insertion)
	{
		IndexScan scan;

		index_scan_open_dirty(&scan, lock->holder->keys, lock->index);
		if (index_scan_first(&scan, {lock->target->queue.log_id, &lock->wanted->hash}))
			wait_for_row_owner(&scan);
		index_scan_close(&scan);
	}
	else if (TransactionIdIsValid(lock->blocker))
		XactLockTableWait(lock->blocker, nullptr, nullptr, XLTW_None);
}

/* Returns false if the patience is used up. */
bool
nap(PutTarget *target, int patience_ms)
{
	constexpr int nap_ms = 5;

	if (target->napped_ms >= patience_ms)
		return false;
	target->napped_ms += nap_ms;
	(void) WaitLatch(nullptr, WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, nap_ms, PG_WAIT_EXTENSION);
	return true;
}

} // namespace

JobKey
job_key_read(TupleTableSlot *slot)
{
	return {uuid_from_datum(slot_datum(slot, job_key_col_hash)),
			uuid_from_datum(slot_datum(slot, job_key_col_message_id)), slot_int8(slot, job_key_col_enqueued_at)};
}

KeyUser
job_key_user(int64 log_id, const core::Uuid &hash)
{
	KeyUser user = KeyUser::nobody;
	const auto read = [&](TupleTableSlot *slot) {
		user = row_is_locked(slot) ? KeyUser::other : is_ours(slot) ? KeyUser::self : KeyUser::nobody;
	};

	if (hash != core::Uuid{})
		(void) find_row(Table::job_keys, {job_key_col_log_id + 1, job_key_col_hash + 1}, RowExclusiveLock,
						{log_id, &hash}, read);
	return user;
}

TimerName
job_timer_name(const QueueRow *queue, const core::Uuid &id)
{
	return {&queue->tenant, name_from_cstring(queue->name), name_from_cstring(uuid_text(id))};
}

bool
key_holder_lock(PutTarget *target, const JobKey &wanted, int patience_ms, KeyHolder *holder)
{
	const uint64 turn = hash_bytes_extended(wanted.hash.bytes, UUID_LEN, (uint64) target->queue.log_id);
	KeyLock lock = {target, &wanted, holder, nullptr, lock_tag(LockClass::job_key, turn)};
	KeyStep step;

	holder->keys = open_table(Table::job_keys, RowExclusiveLock);
	lock.index = open_index(holder->keys, {job_key_col_log_id + 1, job_key_col_hash + 1}, RowExclusiveLock);
	while ((step = try_once(&lock)) > KeyStep::inserted)
	{
		CHECK_FOR_INTERRUPTS();
		if (patience_ms == key_patience_unlimited)
			await(&lock, step);
		else if (!nap(target, patience_ms))
			break;
	}
	target->busy_keys += step > KeyStep::inserted;
	end_turn(&lock);
	index_close(lock.index, RowExclusiveLock);
	if (step != KeyStep::locked)
		table_close(holder->keys, NoLock);
	return step == KeyStep::locked;
}

void
key_holder_close(KeyHolder *holder)
{
	index_scan_close(&holder->scan);
	timer_table_close(&holder->timers);
	table_close(holder->keys, NoLock);
}

void
key_holder_leave(PutTarget *target, const KeyHolder *holder)
{
	if (holder->fate == Fate::waiting || holder->fate == Fate::retrying)
		message_leave(&target->messages, &holder->row, target->queue.queue_id);
}

void
key_holder_replace(const PutTarget *target, const KeyHolder *holder, const JobKey &key)
{
	Assert(key.hash == holder->key.hash);
	update_row(holder->keys, holder->key_tid, job_key_cols, values_of(target, key).data(), no_nulls);
}

} // namespace queen
