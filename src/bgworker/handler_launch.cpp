/*
 * handler_launch.cpp: starting and stopping the processes of handlers. See handler_launch.h.
 *
 * Raises for memory. Locks: those of the registry and of the handlers' slots. Runs in the launcher.
 */
#include "bgworker/handler_launch.h"

#include <algorithm>
#include <tuple>

#include "bgworker/placeholders.h"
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

/* A longer call in the spare process is broken off, and waits for one of the others. */
constexpr int64 spare_call_limit = 5 * USECS_PER_SEC;

constexpr core::Micros spare_interval = USECS_PER_SEC / 10;

struct HandlerChild
{
	uint64 key;
	bool is_spare;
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

bool
can_serve(const HandlerSlot &slot, Oid database, const HandlerRequest &request)
{
	return slot.database == database && slot.is_for(request.role, request.tenant) &&
		   !(slot.is_spare && request.is_long);
}

/* Those that come round to the request's handler soon. */
int64
count_processes(const LocalArray<HandlerSlot> &slots, Oid database, const HandlerRequest &request)
{
	return std::ranges::count_if(slots, [&](const HandlerSlot &slot) {
		return (slot.database == database && slot.is_serving(request.handler)) ||
			   (can_serve(slot, database, request) && !slot.has_run_for(handler_long_call));
	});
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
		if (!child.is_spare && std::ranges::count(slots, child.key, &HandlerSlot::key) == 0)
			processes->append({core::Activity::leaving, now});
		handler_children.items[kept++] = child;
	}
	handler_children.count = kept;
}

/* The longest wait of a handler without a process comes first. */
core::HandlerNeed
find_need(const LocalArray<HandlerSlot> &slots, bool prefers_short, Agenda **next)
{
	std::tuple<int64, bool, core::Micros> least;

	for (Agenda &agenda : agendas())
	{
		const HandlerRequest request = handler_request_of(&agenda);
		const auto is_free = [&](const HandlerSlot &slot) {
			return slot.is_resting && can_serve(slot, agenda.database, request);
		};

		if (!OidIsValid(request.role) || !OidIsValid(agenda.database) || !may_run_handlers(agenda.database))
			continue;
		if (std::ranges::any_of(slots, is_free))
			handler_request_withdraw(&agenda);
		else if (const decltype(least) rank(count_processes(slots, agenda.database, request),
											prefers_short && request.is_long, request.since);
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

/* A limit that somebody has set holds. An automatic one gives way, but leaves a slot for a group's first pop. */
bool
may_have_spare(int handlers, int own_processes, int room)
{
	if (setting_max_handler_workers >= 0 && handlers >= setting_max_handler_workers)
		return false;
	return setting_max_workers < 0 ? worker_slots_taken() + 1 < max_worker_processes
								   : handlers + Max(own_processes, 1) < room;
}

void
watch_spare(const HandlerSlot *spare, bool is_needed, bool is_wanted_by_another, core::Micros now)
{
	if (spare->has_run_for(spare_call_limit))
		handler_slot_displace(spare->key);
	else if (!is_needed || (is_wanted_by_another && (spare->is_resting || now - spare->since >= 3 * spare_interval)))
		handler_slot_end_turn(spare->key);
}

} // namespace

HandlerPlan
handler_launch_plan(std::span<const core::TurnDatabase> databases, int room, int own_processes, core::Micros now)
{
	using enum core::Activity;
	const LocalArray<HandlerSlot> slots = handler_slots_read(InvalidOid);
	LocalArray<core::HandlerProcess> processes = {};
	LocalArray<uint64> keys = {};
	const HandlerSlot *spare = nullptr;
	bool are_all_long = true;
	Agenda *next = nullptr;

	for (const HandlerSlot &slot : slots)
	{
		const auto is_sibling = [&](const HandlerSlot &other) {
			return other.key != slot.key && other.database == slot.database && other.is_for(slot.role, slot.tenant);
		};

		if (!may_run_handlers(slot.database))
			(void) handler_slots_break_off(slot.database);
		if (slot.pid == 0 && now >= slot.since + handler_launch_timeout)
			handler_slot_abandon(slot.key);
		if (slot.is_spare)
		{
			spare = &slot;
			continue;
		}
		keys.append(slot.key);
		processes.append({slot.order != HandlerOrder::none ? leaving
						  : slot.is_resting				   ? resting
														   : busy,
						  slot.since, std::ranges::any_of(slots, is_sibling)});
		are_all_long &= slot.has_run_for(handler_long_call);
	}
	are_all_long &= keys.count > 0;
	reap_handlers(slots, &processes, now);

	const core::HandlerNeed need = find_need(slots, are_all_long, &next);

	/* other users of background workers may have left fewer slots, and handlers must not fill those */
	if (need != core::HandlerNeed::none)
		room = std::min(room, own_processes + processes.count + max_worker_processes - worker_slots_taken());

	const core::HandlerMove move = core::handler_turns_next({processes.begin(), processes.end()}, need, databases, room,
															setting_max_handler_workers, now);

	Assert(move.stops < keys.count);
	if (move.stops >= 0 && keys.count > 0)
		handler_slot_end_turn(keys.items[move.stops]);

	const bool wants_spare =
		are_all_long && !move.starts && need == core::HandlerNeed::first && !handler_request_of(next).is_long;
	const bool starts_spare = wants_spare && spare == nullptr && may_have_spare(processes.count, own_processes, room);

	if (spare != nullptr)
		watch_spare(spare, are_all_long, wants_spare, now);
	return {room, processes.count + (spare != nullptr && setting_max_workers >= 0),
			move.starts || starts_spare ? next : nullptr, starts_spare,
			spare != nullptr ? Min(move.again, now + spare_interval) : move.again};
}

bool
handler_launch(const HandlerPlan &plan, BackgroundWorker worker)
{
	handler_children.reserve(handler_children.count + 1, TopMemoryContext);

	HandlerChild child = {handler_slot_reserve(plan.next, plan.is_spare), plan.is_spare};

	if (child.key == 0)
		return true;
	memcpy(worker.bgw_extra, &child.key, sizeof(child.key));

	const bool registered = placeholders_register(&worker, &child.handle);

	if (registered)
		handler_children.append(child);
	else
		handler_slot_abandon(child.key);
	return registered;
}

} // namespace queen
