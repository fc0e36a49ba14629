/*
 * orphans.cpp: the leases of handlers whose processes have died. See orphans.h.
 *
 * Raises. Locks: the rows that it changes, without waiting. Runs in keepers.
 */
#include "handlers/orphans.h"

#include "consumer/worker_leases.h"
#include "handlers/target.h"
#include "server/processes/handler_slots.h"
#include "server/transactions/timed_wait.h"

namespace queen
{

namespace
{

/* The delay grows from 1 to 64 seconds, since the message may be what crashes the server. */
bool
cut(const WorkerLease *lease)
{
	const TimestampTz until = GetCurrentTimestamp() + (USECS_PER_SEC << std::clamp(lease->tag.unreported - 1, 0, 6));
	QueueRow queue;
	GroupRow group;

	if (lease->log_id != 0)
		return !queue_find_by_log(lease->log_id, &queue) || worker_lease_cut(lease, &queue.tenant, until);
	return !group_find_by_id(lease->group_id, &group) || worker_lease_cut(lease, &group.tenant, until);
}

} // namespace

bool
handlers_have_orphans()
{
	return agenda_here()->handler_has_died;
}

core::Micros
handlers_sweep_orphans(core::Micros now)
{
	Agenda *agenda = agenda_here();
	const bool has_died = agenda->handler_has_died.exchange(false);
	bool is_done = true;

	if (!has_died && agenda->handlers_were_swept)
		return core::never;
	agenda->handlers_were_swept = false;
	PushActiveSnapshot(GetTransactionSnapshot());
	if (const LocalArray<HandlerRow> handlers = handlers_read(); has_died || handlers.count > 0)
	{
		/* in this order, since a process has its slot for as long as it has leases */
		const LocalArray<WorkerLease> leases =
			worker_leases_read(has_died || std::ranges::any_of(handlers, &HandlerRow::is_of_log));
		const LocalArray<HandlerSlot> living = handler_slots_read(MyDatabaseId);

		for (const WorkerLease &lease : leases)
			if (is_handler_key(lease.tag.worker) &&
				std::ranges::count(living, lease.tag.worker, &HandlerSlot::key) == 0)
			{
				/* a user's trigger may refuse a row, whose lease then lasts its time */
				const ErrorData *error = try_without_waiting([&] { is_done &= cut(&lease); });

				is_done &= error == nullptr || !error_is_passing(error);
			}
	}
	PopActiveSnapshot();
	agenda->handlers_were_swept = is_done;
	if (is_done)
		return core::never;
	agenda_foresee(Chore::punctual);
	return now + USECS_PER_SEC;
}

} // namespace queen
