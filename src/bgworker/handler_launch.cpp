/*
 * handler_launch.cpp: starting and stopping the processes of handlers. See handler_launch.h.
 *
 * Raises for memory. Locks: those of the registry and of the handlers' slots. Runs in the launcher.
 */
#include "bgworker/handler_launch.h"

#include <algorithm>
#include <tuple>

#include "bgworker/registry.h"
#include "core/handler_turns.h"
#include "server/processes/handler_slots.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* for a launch of the previous launcher, whose handle was lost */
constexpr core::Micros handler_launch_timeout = 10 * USECS_PER_SEC;

struct HandlerChild
{
	uint64 key;
	BackgroundWorkerHandle *handle;
};

constinit LocalArray<HandlerChild> handler_children = {};

bool
may_run_handlers(Oid database)
{
	RegistryEntry entry;

	return setting_handlers && registry_entry_of(database, &entry) && !entry.evicted && !entry.dismissed &&
		   !entry.no_extension;
}

int64
count_processes(const LocalArray<HandlerSlot> &slots, Oid database, int64 handler)
{
	return std::ranges::count_if(
		slots, [&](const HandlerSlot &slot) { return slot.database == database && slot.handler == handler; });
}

/* Forget the processes that are gone, and add those that have only freed their slots. */
void
reap_handlers(const LocalArray<HandlerSlot> &slots, LocalArray<core::HandlerProcess> *processes, core::Micros now)
{
	int kept = 0;
	pid_t pid;

	for (const HandlerChild &child : handler_children)
	{
		if (GetBackgroundWorkerPid(child.handle, &pid) == BGWH_STOPPED)
		{
			handler_slot_abandon(child.key, "the server could not start its process");
			pfree(child.handle);
			continue;
		}
		if (std::ranges::count(slots, child.key, &HandlerSlot::key) == 0)
			processes->append({core::Activity::leaving, now});
		handler_children.items[kept++] = child;
	}
	handler_children.count = kept;
}

/* The longest wait of a handler without a process comes first. */
core::HandlerNeed
find_need(const LocalArray<HandlerSlot> &slots, Agenda **next)
{
	std::tuple<int64, core::Micros> least;

	for (Agenda &agenda : agendas())
	{
		const HandlerRequest request = handler_request_of(&agenda);
		const auto can_serve = [&](const HandlerSlot &slot) {
			return slot.database == agenda.database && slot.handler == request.handler && slot.is_resting;
		};

		if (!OidIsValid(request.role) || !OidIsValid(agenda.database) || !may_run_handlers(agenda.database))
			continue;
		if (std::ranges::any_of(slots, can_serve))
			handler_request_withdraw(&agenda);
		else if (const decltype(least) rank(count_processes(slots, agenda.database, request.handler), request.since);
				 *next == nullptr || rank < least)
		{
			least = rank;
			*next = &agenda;
		}
	}
	return *next == nullptr			 ? core::HandlerNeed::none
		   : std::get<0>(least) == 0 ? core::HandlerNeed::first
									 : core::HandlerNeed::further;
}

} // namespace

HandlerPlan
handler_launch_plan(std::span<const core::TurnDatabase> databases, int room, int own_processes, core::Micros now)
{
	using enum core::Activity;
	const LocalArray<HandlerSlot> slots = handler_slots_read(InvalidOid);
	LocalArray<core::HandlerProcess> processes = {};
	Agenda *next = nullptr;

	for (const HandlerSlot &slot : slots)
	{
		if (!may_run_handlers(slot.database))
			(void) handler_slots_break_off(slot.database);
		if (slot.pid == 0 && now >= slot.since + handler_launch_timeout)
			handler_slot_abandon(slot.key);
		processes.append({slot.order != HandlerOrder::none ? leaving
						  : slot.is_resting				   ? resting
														   : busy,
						  slot.since, count_processes(slots, slot.database, slot.handler) > 1});
	}
	reap_handlers(slots, &processes, now);

	const core::HandlerNeed need = find_need(slots, &next);

	/* other users of background workers may have left fewer slots, and handlers must not fill those */
	if (need != core::HandlerNeed::none)
		room = std::min(room, own_processes + processes.count + max_worker_processes - worker_slots_taken());

	const core::HandlerMove move = core::handler_turns_next({processes.begin(), processes.end()}, need, databases, room,
															setting_max_handler_workers, now);

	if (move.stops >= 0)
		handler_slot_end_turn(slots.items[move.stops].key);
	return {room, processes.count, move.starts ? next : nullptr, move.again};
}

bool
handler_launch(Agenda *agenda, BackgroundWorker worker)
{
	handler_children.reserve(handler_children.count + 1, TopMemoryContext);

	HandlerChild child = {handler_slot_reserve(agenda)};

	if (child.key == 0)
		return true;
	memcpy(worker.bgw_extra, &child.key, sizeof(child.key));

	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
	const bool registered = RegisterDynamicBackgroundWorker(&worker, &child.handle);

	MemoryContextSwitchTo(caller);
	if (registered)
		handler_children.append(child);
	else
		handler_slot_abandon(child.key);
	return registered;
}

} // namespace queen
