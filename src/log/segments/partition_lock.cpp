/*
 * partition_lock.cpp: a partition's heavyweight locks. See partition_lock.h.
 *
 * Raises when a wait is cancelled. Runs in backends and workers.
 */
#include "log/segments/partition_lock.h"

#include "log/segments/tail_cache.h"
#include "log/segments/tail_lock.h"
#include "server/calls/errors.h"
#include "server/settings.h"
#include "server/tables/relations.h"
#include "server/transactions/locks.h"

namespace queen
{

bool
partition_lock_for_append(int64 partition_id)
{
	/* the deadlock detector does not see the tail lock, so it is taken last */
	Assert(!holds_any_tail_lock());
	return lock_in_time(lock_tag(LockClass::append, partition_id), ExclusiveLock);
}

bool
partition_lock(int64 partition_id)
{
	if (!partition_lock_for_append(partition_id))
		return false;

	const Oid install_id = own_install_id(); /* may read catalogs, so not under the tail lock */

	/* even if no tail is cached: an append may be using one that has been evicted */
	if (!tail_lock(partition_id))
	{
		partition_unlock(partition_id);
		return false;
	}
	tail_forget(install_id, partition_id);
	tail_unlock();
	return true;
}

void
partition_unlock(int64 partition_id)
{
	Assert(holds_partition_lock(partition_id));
	lock_release(lock_tag(LockClass::append, partition_id), ExclusiveLock);
}

bool
partition_seek_lock(int64 partition_id)
{
	Assert(!holds_any_tail_lock());
	return lock_in_time(lock_tag(LockClass::seek, partition_id), ExclusiveLock);
}

void
partition_seek_unlock(int64 partition_id)
{
	Assert(holds_seek_lock(partition_id));
	lock_release(lock_tag(LockClass::seek, partition_id), ExclusiveLock);
}

bool
holds_partition_lock(int64 partition_id)
{
	return holds_lock(lock_tag(LockClass::append, partition_id), ExclusiveLock);
}

bool
holds_seek_lock(int64 partition_id)
{
	return holds_lock(lock_tag(LockClass::seek, partition_id), ExclusiveLock);
}

void
raise_partition_locked(const char *partition, const char *queue)
{
	ereport(ERROR,
			(errcode(errcode_flush_timeout),
			 errmsg("could not lock partition \"%s\" of queue \"%s\"", partition, queue),
			 errdetail("Waited %d ms for it (queen.flush_timeout).", setting_flush_timeout), errhint("Try again.")));
}

} // namespace queen
