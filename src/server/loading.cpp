/*
 * loading.cpp: who loads rows. See loading.h.
 *
 * Raises when a wait is cancelled. Locks: an advisory one of its own class; the server releases a session's when it ends. Runs in backends and
 * workers.
 */
#include "server/loading.h"

namespace queen
{

namespace
{

/* Its class (field 4), see log/segments/partition_lock.cpp. Loads do not conflict with each other, nor do workers. */
constexpr uint16 load_lock_class = 0x5160;
constexpr LOCKMODE to_load = ShareLock;
constexpr LOCKMODE to_work = RowExclusiveLock;

LOCKTAG
own_tag()
{
	LOCKTAG tag;

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, 0, 0, load_lock_class);
	return tag;
}

} // namespace

void
loading_begin()
{
	const LOCKTAG tag = own_tag();

	(void) LockAcquire(&tag, to_load, true, false);
}

bool
loading_hold_off()
{
	const LOCKTAG tag = own_tag();

	return LockAcquire(&tag, to_work, false, true) != LOCKACQUIRE_NOT_AVAIL;
}

bool
loading_now()
{
	const LOCKTAG tag = own_tag();

	if (!loading_hold_off())
		return true;
	(void) LockRelease(&tag, to_work, false);
	return false;
}

} // namespace queen
