/*
 * drop_lock.cpp: a heavyweight lock on the log of a work queue. See drop_lock.h.
 *
 * Raises when a wait times out or is cancelled. Runs in backends and workers.
 */
#include "queue/drop_lock.h"

#include "server/calls/errors.h"
#include "server/transactions/locks.h"

namespace queen
{

bool
drop_lock_try_shared(int64 log_id)
{
	return lock_try(lock_tag(LockClass::work_log, log_id), RowExclusiveLock);
}

void
drop_lock_shared(int64 log_id, const char *queue)
{
	if (!lock_in_time(lock_tag(LockClass::work_log, log_id), RowExclusiveLock))
		ereport(ERROR, (errcode(errcode_flush_timeout), errmsg("could not lock queue \"%s\"", queue),
						errdetail("Waited %d ms for a transaction that drops or purges it (queen.flush_timeout).",
								  setting_flush_timeout),
						errhint("Try again.")));
}

void
drop_lock_exclusive(int64 log_id, const char *queue)
{
	/* new enqueues wait for this request, so it must not wait indefinitely for an open transaction */
	if (!lock_in_time(lock_tag(LockClass::work_log, log_id), ExclusiveLock))
		ereport(ERROR, (errcode(errcode_flush_timeout), errmsg("queue \"%s\" is still in use", queue),
						errdetail("Waited %d ms for a transaction that has enqueued into it (queen.flush_timeout).",
								  setting_flush_timeout),
						errhint("Try again when it has ended; pg_locks shows its advisory lock.")));
}

} // namespace queen
