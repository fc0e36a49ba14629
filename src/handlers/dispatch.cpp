/*
 * dispatch.cpp: asking for the processes of handlers. See dispatch.h and README.md.
 *
 * Raises. Locks: those of a look for work, without waiting. Runs in pulses, and in keepers that stand in.
 */
#include "handlers/dispatch.h"

#include "consumer/list_wait.h"
#include "consumer/work_notify.h"
#include "handlers/target.h"
#include "server/processes/handler_slots.h"
#include "server/transactions/timed_wait.h"

namespace queen
{

namespace
{

/* A process says when it expects a long call. One that it did not expect is found by looking. */
constexpr core::Micros surprise_interval = 500 * 1000;

constexpr core::Micros locked_interval = 250 * 1000;

enum class Demand
{
	followed,
	wanted, /* it has messages, and waits for its turn to ask */
	served, /* it has asked, has all its processes, or those of its role follow the queue themselves */
};

/* It has the index of its member. */
struct Entry
{
	HandlerRow row;
	Demand demand;
	Oid role;
	bool is_long;
};

/* In the memory of their set. The second is for a new set, which is used only if it gets complete. */
constinit LocalArray<Entry> dispatch_entries = {};
constinit LocalArray<Entry> new_entries = {};
constinit const QueueSet *new_set = nullptr;

/* As of the start of this step. */
constinit QueueSet *dispatch_set = nullptr;
constinit LocalArray<HandlerSlot> slots = {};
constinit HandlerRequest request = {};

int64
count_processes(int64 handler)
{
	return std::ranges::count_if(slots, [&](const HandlerSlot &slot) { return slot.is_serving(handler); });
}

/* Has its role a process, and are all of them back soon? */
bool
is_attended(const Entry &entry)
{
	bool has_process = false;

	for (const HandlerSlot &slot : slots)
		if (slot.is_for(entry.role, entry.row.tenant))
		{
			if (slot.is_engaged || slot.is_spare || slot.has_run_for(handler_short_time))
				return false;
			has_process = true;
		}
	return has_process;
}

bool
is_served(const Entry &entry)
{
	return count_processes(entry.row.id) >= entry.row.workers || is_attended(entry) ||
		   (OidIsValid(request.role) && request.handler == entry.row.id);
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
		new_entries.append({row, Demand::followed, get_role_oid(row.role, true)});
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
	dispatch_set = set;
	slots = handler_slots_read(MyDatabaseId, &request);
	for (int i = 0; i < dispatch_entries.count; i++)
		if (Entry *entry = &dispatch_entries.items[i];
			entry->demand != Demand::followed && (entry->demand == Demand::served) != is_served(*entry))
		{
			entry->demand = Demand::followed;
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
		return slot.is_for(entry->role, entry->row.tenant) && !(slot.is_spare && entry->is_long) &&
			   slot.running_since == 0;
	};
	bool is_ready = false;
	HandlerTarget target;
	/* any other error is left to the handler's process, which reports it */
	const ErrorData *error = try_without_waiting([&] { is_ready = member_is_ready(set, member); }, 1);

	if (error != nullptr && error_is_passing(error))
		return now + locked_interval;
	if (error == nullptr && (!is_ready || member->problem != MemberProblem::none))
		return Max(member->until, now);
	/* nothing announces that a function has been created again, or a right granted */
	if (handler_check_rights(&entry->row, &target).message != nullptr ||
		handler_trouble(entry->row.id, handler_retry_interval) != nullptr)
		return now + handler_retry_interval;
	entry->role = target.role;
	entry->is_long = handler_takes_long(&entry->row);
	for (const HandlerSlot &slot : slots)
		if (is_free(slot) && slot.is_resting)
			handler_slot_poke(slot.key);
	/* a process that is free has so long to take the message, before another is asked for */
	return std::ranges::any_of(slots, is_free) ? now + handler_short_time : 0;
}

void
look(QueueSet *set, SetMember *member)
{
	Entry *entry = &dispatch_entries.items[member - set->members.items];

	if (is_served(*entry))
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

/* One member is enough, since each step reconsiders all handlers. */
void
look_again(const Entry *entry)
{
	member_set_idle(dispatch_set, &dispatch_set->members.items[entry - dispatch_entries.items],
					monotonic_now() + surprise_interval);
}

bool
could_be_kept_waiting(const Entry &entry)
{
	return entry.demand == Demand::served && std::ranges::any_of(slots, [&](const HandlerSlot &slot) {
			   return slot.is_for(entry.role, entry.row.tenant) &&
					  (slot.handler != entry.row.id || entry.row.workers > 1);
		   });
}

/*
 * Handlers without a process come first, in a circle that goes on after the last request. While all processes are in long
 * calls, short handlers come before long ones. "next" is any that is wanted.
 */
void
ask_for_process(Entry *next)
{
	const LocalArray<HandlerSlot> of_server = handler_slots_read(InvalidOid);
	const auto is_long = [](const HandlerSlot &slot) { return slot.is_spare || slot.has_run_for(handler_long_call); };
	const bool are_all_long = of_server.count > 0 && std::ranges::all_of(of_server, is_long);
	const auto need = [&](int64 id, bool takes_long) {
		return std::tuple(count_processes(id), takes_long && are_all_long);
	};
	const auto rank = [&](const Entry &entry) {
		return std::tuple(need(entry.row.id, entry.is_long), (uint64) entry.row.id - (uint64) request.handler - 1);
	};

	for (Entry &entry : dispatch_entries)
		if (entry.demand == Demand::wanted && rank(entry) < rank(*next))
			next = &entry;
	if (!OidIsValid(request.role) || need(next->row.id, next->is_long) < need(request.handler, request.is_long))
	{
		next->demand = Demand::served;
		handler_request_post({next->row.id, next->role, next->row.tenant, handler_takes_long(&next->row)});
	}
	else if (of_server.count > 0)
		look_again(next);
}

void
after_looks()
{
	if (Entry *wanted = std::ranges::find(dispatch_entries, Demand::wanted, &Entry::demand);
		wanted != dispatch_entries.end())
		ask_for_process(wanted);
	if (const Entry *entry = std::ranges::find_if(dispatch_entries, could_be_kept_waiting);
		entry != dispatch_entries.end())
		look_again(entry);
}

} // namespace

core::Micros
handlers_dispatch(core::Micros now)
{
	static constexpr SetGuest guest = {add_members, before_looks, look, after_looks};

	return work_notify_step(now, &guest);
}

} // namespace queen
