/*
 * loading.cpp: keeping workers away from a restore. See loading.h.
 *
 * Raises if a wait is cancelled. Locks: LockClass::load, at session level for loads. Runs in backends and workers.
 */
#include "server/processes/loading.h"

#include "server/transactions/locks.h"

namespace queen
{

/* Loads do not conflict with each other, nor do workers. */
constexpr LOCKMODE to_load = ShareLock;
constexpr LOCKMODE to_work = RowExclusiveLock;

static constinit bool is_loading = false;

void
loading_begin()
{
	const LOCKTAG tag = lock_tag(LockClass::load, 0);

	(void) LockAcquire(&tag, to_load, true, false);
	is_loading = true;
}

bool
loading_here()
{
	return is_loading;
}

bool
loading_hold_off()
{
	return lock_try(lock_tag(LockClass::load, 0), to_work);
}

bool
loading_now()
{
	if (!loading_hold_off())
		return true;
	lock_release(lock_tag(LockClass::load, 0), to_work);
	return false;
}

} // namespace queen
