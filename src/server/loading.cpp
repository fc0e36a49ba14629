/*
 * loading.cpp: who loads rows. See loading.h.
 *
 * Raises when a wait is cancelled. Locks: an advisory one of its own class; the server releases a session's when it ends. Runs in backends and
 * workers.
 */
#include "server/loading.h"

#include "server/locks.h"

namespace queen
{

namespace
{

/* Loads do not conflict with each other, nor do workers. */
constexpr LOCKMODE to_load = ShareLock;
constexpr LOCKMODE to_work = RowExclusiveLock;

} // namespace

void
loading_begin()
{
	const LOCKTAG tag = lock_tag(LockClass::load, 0);

	(void) LockAcquire(&tag, to_load, true, false);
}

bool
loading_hold_off()
{
	const LOCKTAG tag = lock_tag(LockClass::load, 0);

	return lock_try(tag, to_work);
}

bool
loading_now()
{
	const LOCKTAG tag = lock_tag(LockClass::load, 0);

	if (!loading_hold_off())
		return true;
	lock_release(tag, to_work);
	return false;
}

} // namespace queen
