/*
 * dispatch.cpp: asking for the processes of handlers. See dispatch.h and README.md.
 *
 * Raises. Locks: those of a look for work, without waiting. Runs in pulses, and in keepers that stand in.
 */
#include "handlers/dispatch.h"

#include <algorithm>
#include <tuple>

#include "consumer/list_wait.h"
#include "consumer/work_notify.h"
#include "handlers/target.h"
#include "server/processes/handler_slots.h"
#include "server/transactions/timed_wait.h"

namespace queen
{

namespace
{

/* A process that is free has so long to take the message, before another is asked for. */
constexpr core::Micros take_time = 20 * 1000;

constexpr core::Micros locked_interval = 250 * 1000;

enum class Demand
{
	followed,
	wanted, /* it has messages, and waits for its turn to ask */
	served, /* it has asked, or has all its processes, which follow the queue themselves */
};

/* It has the index of its member. */
struct Entry
{
	HandlerRow row;
	Demand demand;
	Oid role;
};

/* In the memory of their set. The second is for a new set, which is used only if it gets complete. */
constinit LocalArray<Entry> dispatch_entries = {};
constinit LocalArray<Entry> new_entries = {};
constinit const QueueSet *new_set = nullptr;

/* As of the start of this step. */
constinit LocalArray<HandlerSlot> slots = {};
constinit HandlerRequest request = {};

int64
count_processes(int64 handler)
{
	return std::ranges::count(slots, handler, &HandlerSlot::handler);
}

bool
is_served(const HandlerRow &row)
{
	return count_processes(row.id) >= row.workers || (OidIsValid(request.role) && request.handler == row.id);
}

void
add_members(QueueSet *set)
{
	MemoryContext caller = MemoryContextSwitchTo(set->memory);

	new_set = set;
	new_entries = {};
	PushActiveSnapshot(GetTransactionSnapshot());
	for (const HandlerRow &row : handlers_read())
	{
		new_entries.append({row});
		queue_set_add(set, &row.tenant, name_from_cstring(row.queue),
					  name_from_cstring(row.is_of_log() ? row.group : "default"),
					  row.is_of_log() ? WantedKind::log : WantedKind::work);
	}
	PopActiveSnapshot();
	MemoryContextSwitchTo(caller);
}

void
before_looks(QueueSet *set)
{
	if (set == new_set)
		dispatch_entries = new_entries;
	slots = handler_slots_read(MyDatabaseId, &request);
	for (int i = 0; i < dispatch_entries.count; i++)
		if (dispatch_entries.items[i].demand == Demand::served && !is_served(dispatch_entries.items[i].row))
		{
			dispatch_entries.items[i].demand = Demand::followed;
			set->members.items[i].known = Known::nothing;
			set->until = 0;
		}
}

/* Returns when to look again, or 0 if the handler needs a process. */
core::Micros
find_need(QueueSet *set, SetMember *member, Entry *entry)
{
	const core::Micros now = monotonic_now();
	const auto is_free = [&](const HandlerSlot &slot) {
		return slot.handler == entry->row.id && slot.running_since == 0;
	};
	bool is_ready = false;
	HandlerTarget target;
	/* any other error is left to the handler's process, which reports it */
	const ErrorData *error = try_without_waiting([&] { is_ready = member_is_ready(set, member); }, 1);

	if (error != nullptr && error_is_passing(error))
		return now + locked_interval;
	if (error == nullptr && (!is_ready || member->problem != MemberProblem::none))
		return Max(member->until, now);
	if (std::ranges::any_of(slots, is_free))
		return now + take_time;
	/* nothing announces that a function has been created again, or a right granted */
	if (handler_check_rights(&entry->row, &target).message != nullptr ||
		handler_trouble(entry->row.id, handler_retry_interval) != nullptr)
		return now + handler_retry_interval;
	entry->role = target.role;
	return 0;
}

void
look(QueueSet *set, SetMember *member)
{
	Entry *entry = &dispatch_entries.items[member - set->members.items];

	if (is_served(entry->row))
		entry->demand = Demand::served;
	else if (const core::Micros again = find_need(set, member, entry); again != 0)
	{
		entry->demand = Demand::followed;
		return member_set_idle(set, member, again);
	}
	else
		entry->demand = Demand::wanted;
	/* further messages need not wake this process */
	(void) member_follow(set, member, nullptr);
	member_set_idle(set, member, core::never);
}

/* Handlers without a process come first, in a circle that goes on after the last request. */
void
after_looks()
{
	const auto rank = [](const Entry &entry) {
		return std::tuple(count_processes(entry.row.id), (uint64) entry.row.id - (uint64) request.handler - 1);
	};
	Entry *next = nullptr;

	for (Entry &entry : dispatch_entries)
		if (entry.demand == Demand::wanted && (next == nullptr || rank(entry) < rank(*next)))
			next = &entry;
	if (next == nullptr ||
		(OidIsValid(request.role) && count_processes(request.handler) <= count_processes(next->row.id)))
		return;
	next->demand = Demand::served;
	handler_request_post(next->row.id, next->role);
}

} // namespace

core::Micros
handlers_dispatch(core::Micros now)
{
	static constexpr SetGuest guest = {add_members, before_looks, look, after_looks};

	return work_notify_step(now, &guest);
}

} // namespace queen
