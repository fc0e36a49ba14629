/*
 * evict.cpp: keeps workers out of a database that has to be empty. See evict.h.
 *
 * Raises when it is cancelled. Locks: a heavyweight lock of its own class, to the end of the transaction; the registry's. Runs in
 * backends and the launcher.
 */
#include "worker/evict.h"

#include "hotlist/pool.h"
#include "server/locks.h"
#include "worker/registry.h"

namespace queen
{

namespace
{

/* workers are told; then signalled; then left to the server, which says who is still there */
constexpr core::Micros told_for = USECS_PER_SEC;
constexpr core::Micros at_most = 10 * USECS_PER_SEC;
constexpr long look_again = 100; /* ms */

LOCKTAG
tag_of(Oid database)
{
	return lock_tag(LockClass::launch, (uint64) database << 32, InvalidOid);
}

} // namespace

void
evict_workers(Oid database)
{
	static constinit uint32 known_wait_event = 0;
	const LOCKTAG tag = tag_of(database);
	const core::Micros began = hotlist_now();
	core::Micros waited = 0;

	/* several may copy one database */
	lock_wait(tag, ShareLock);
	ConditionVariablePrepareToSleep(registry_gone());
	while (registry_evict(database) > 0 && waited < at_most)
	{
		if (waited >= told_for)
			registry_terminate(database);
		(void) ConditionVariableTimedSleep(registry_gone(), look_again,
										   named_wait_event("QueenWorkersLeave", &known_wait_event));
		waited = hotlist_now() - began;
	}
	(void) ConditionVariableCancelSleep();
}

bool
may_launch(Oid database)
{
	const LOCKTAG tag = tag_of(database);

	return lock_try(tag, ExclusiveLock);
}

void
end_launching(Oid database)
{
	const LOCKTAG tag = tag_of(database);

	lock_release(tag, ExclusiveLock);
}

} // namespace queen
