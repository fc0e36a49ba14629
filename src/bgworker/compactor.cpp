/*
 * compactor.cpp: the process that returns a database's unused disk space, and the keeper's task that calls for it.
 *
 * That may take minutes, and cannot be split into the keeper's steps. Raises in tasks. Locks: see upkeep/space.h. Runs in
 * compactors and keepers.
 */
#include "bgworker/process.h"
#include "server/clock.h"
#include "server/settings.h"
#include "upkeep/space.h"

namespace queen
{

namespace
{

constinit bool awaits_compactor = false;

bool
compactor_is_pending()
{
	RegistryEntry entry;

	/* in this order, because it clears the time once it has started */
	return agenda_here()->due[(int) WorkerKind::compactor] != DT_NOEND ||
		   (registry_entry_of(MyDatabaseId, &entry) &&
			entry.processes[(int) WorkerKind::compactor].state == WorkerState::running);
}

core::Micros
reclaim(core::Micros)
{
	space_reclaim();
	registry_pause(WorkerKind::compactor, monotonic_now() + USECS_PER_SEC);
	return core::never;
}

constexpr Task compactor_tasks[] = {
	{"reclaim", TaskNeeds::nothing, true, nullptr, reclaim},
};

} // namespace

bool
compactor_has_news()
{
	return space_is_urgent() || (awaits_compactor && !compactor_is_pending());
}

core::Micros
compactor_plan(core::Micros now)
{
	awaits_compactor = compactor_is_pending();

	const TimestampTz due = space_work_due();
	const core::Micros again =
		setting_maintain_interval > 0 ? now + setting_maintain_interval * USECS_PER_SEC : core::never;

	if (due > GetCurrentTimestamp())
	{
		agenda_foresee(Chore::punctual, due);
		return Min(again, monotonic_time(due));
	}
	if (!awaits_compactor)
		agenda_request(WorkerKind::compactor);
	awaits_compactor = true;
	return again;
}

} // namespace queen

void
queen_compactor_main(Datum)
{
	queen::worker_main(queen::WorkerKind::compactor, queen::compactor_tasks);
}
