/*
 * key_holder.h: locking a dedup_key together with the job that holds it. See README.md. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_PUT_KEY_HOLDER_H
#define QUEEN_WORKQUEUE_PUT_KEY_HOLDER_H

#include "timer_store/timer_rows.h"
#include "workqueue/put/put.h"

namespace queen
{

/* A key with a window of its own stores the end of that, plus this, as its time. No wrong clock is so far ahead. */
inline constexpr int64 job_window_shift = USECS_PER_DAY * 365 * 5000;

/* A row of queen.job_keys. */
struct JobKey
{
	core::Uuid hash;
	core::Uuid id;
	TimestampTz enqueued_at;

	bool
	has_own_window() const
	{
		return enqueued_at > job_window_shift;
	}

	bool
	is_in_own_window(TimestampTz now) const
	{
		return enqueued_at > now + job_window_shift;
	}
};

JobKey job_key_read(TupleTableSlot *slot);

enum class KeyUser
{
	nobody,
	self,
	other,
};

/* Which open transaction has locked a key, which may be nil? */
KeyUser job_key_user(int64 log_id, const core::Uuid &hash);

/* The name of a job's timer, if it was enqueued with a delay. */
TimerName job_timer_name(const QueueRow *queue, const core::Uuid &id);

/* What has become of a key's job. */
enum class Fate
{
	delayed, /* a timer */
	waiting,
	retrying,
	running, /* or locked by another transaction, which is probably delivering it */
	done,
	lost, /* it has ended, or will end, without doing its work */
};

struct KeyHolder
{
	Relation keys;
	ItemPointerData key_tid;
	JobKey key;
	Fate fate;
	TimerTable timers;
	TimerRow timer;
	IndexScan scan;
	MessageRow row;			/* points into the scan */
	TimestampTz not_before; /* the end of its delay after a rollback */
};

/* Wait as for any lock. The caller must bound that. */
inline constexpr int key_patience_unlimited = -1;

/*
 * Lock a key's row, and its job unless that is running or gone. The job then cannot start before our commit, so it sees
 * the data for which its duplicate was meant. A key that names wanted.id already has the fate done.
 *
 * If this returns true, key_holder_close must follow. Otherwise there was no row and wanted has been inserted, or others
 * have kept the target waiting for patience_ms in all. Such limited waits cannot be part of a deadlock.
 */
bool key_holder_lock(PutTarget *target, const JobKey &wanted, int patience_ms, KeyHolder *holder);
void key_holder_close(KeyHolder *holder);

/* Call this for a job that stays as it is, because scans have skipped it. */
void key_holder_leave(PutTarget *target, const KeyHolder *holder);

/* Give the key to another job. */
void key_holder_replace(const PutTarget *target, const KeyHolder *holder, const JobKey &key);

} // namespace queen

#endif
