/*
 * evict.cpp: keeps workers out of a database that has to be empty. See evict.h.
 *
 * Raises when cancelled. Locks: LockClass::launch, to the end of the transaction; the registry's. Runs in backends and
 * the launcher.
 */
#include "bgworker/evict.h"

#include "bgworker/registry.h"
#include "server/clock.h"
#include "server/processes/handler_slots.h"
#include "server/transactions/locks.h"

namespace queen
{

namespace
{

/* Workers are asked to exit, then signalled. After that, the server reports that the database is in use. */
constexpr core::Micros terminate_after = USECS_PER_SEC;
constexpr core::Micros give_up_after = 10 * USECS_PER_SEC;
constexpr long recheck_interval = 100; /* ms */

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
	const core::Micros began = monotonic_now();
	core::Micros waited = 0;

	/* shared, because several sessions may copy one template */
	lock_wait(tag_of(database), ShareLock);
	ConditionVariablePrepareToSleep(registry_gone());
	while (registry_evict(database) + handler_slots_break_off(database) > 0 && waited < give_up_after)
	{
		if (waited >= terminate_after)
			registry_terminate(database);
		(void) ConditionVariableTimedSleep(registry_gone(), recheck_interval,
										   named_wait_event("QueenWorkersLeave", &known_wait_event));
		waited = monotonic_now() - began;
	}
	(void) ConditionVariableCancelSleep();
}

bool
may_launch(Oid database)
{
	return lock_try(tag_of(database), ExclusiveLock);
}

void
end_launching(Oid database)
{
	lock_release(tag_of(database), ExclusiveLock);
}

} // namespace queen
