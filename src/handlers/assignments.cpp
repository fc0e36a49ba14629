/*
 * assignments.cpp: taking turns among the handlers of a process. See assignments.h and README.md.
 *
 * Raises. Locks: those of a look for work, and of the handlers' slots. Commits. Runs in handlers' processes.
 */
#include "handlers/assignments.h"

#include "consumer/list_wait.h"
#include "server/processes/handler_slots.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* An idle process stays for so long, unless its slot is needed. A start costs as much as some twenty short jobs. */
constexpr int64 linger_time = 15 * USECS_PER_SEC;

/* A message that comes within this time has flushed the last call's commit with its own. */
constexpr int64 flush_delay = USECS_PER_SEC / 50;

/* How often a busy process looks for its other handlers' messages. */
constexpr int64 look_interval = USECS_PER_SEC / 100;

/* After a long turn, so many more of that handler are expected to be long. */
constexpr int wary_turns = 20;

/* For is_called_off, which has no argument. */
constinit const Assignments *waiting = nullptr;

uint64
current_version(const QueueSet *set)
{
	return (uint64) board_epoch() << 32 | board_count(set->also);
}

SetMember *
member_of(const Assignments *all, const Assignment *assignment)
{
	return &all->set->members.items[assignment - all->items.items];
}

/* It must not draw the wakes of a process that could serve it. */
void
hold(Assignments *all, Assignment *assignment, core::Micros until)
{
	SetMember *member = member_of(all, assignment);

	assignment->held_until = until;
	assignment->is_due = false;
	member->problem = MemberProblem::denied;
	(void) member_follow(all->set, member, nullptr);
}

/* Returns when the next of the others ends. */
core::Micros
end_holds(Assignments *all)
{
	const core::Micros now = monotonic_now();
	core::Micros next = core::never;

	for (Assignment &assignment : all->items)
	{
		SetMember *member = member_of(all, &assignment);

		if (assignment.held_until > now)
			next = Min(next, assignment.held_until);
		else if (assignment.held_until != 0)
		{
			assignment.held_until = 0;
			member->problem = MemberProblem::none;
			member->known = Known::nothing;
			all->set->until = 0;
		}
	}
	return next;
}

bool
is_called_off()
{
	return handler_must_leave() || my_handler_slot->is_poked || waiting->version != current_version(waiting->set);
}

void
wait_for_messages(Assignments *all, int64 timeout)
{
	ListWait wait = {all->set, "a handler", timeout};

	waiting = all;
	my_handler_slot->is_poked = false;
	wait.is_called_off = is_called_off;
	wait.trusts_news = timeout > 0 && !all->has_waited_in_vain;
	all->has_waited_in_vain = false;
	StartTransactionCommand();
	MemoryContextSwitchTo(PortalContext);
	for (const SetMember *member : list_wait(&wait))
	{
		Assignment *assignment = &all->items.items[member - all->set->members.items];

		assignment->vain_waits += !assignment->is_due;
		assignment->is_due = true;
	}
	CommitTransactionCommand();
	MemoryContextReset(PortalContext);
	all->looked_at = monotonic_now();
}

void
rest(Assignments *all, core::Micros until)
{
	const int64 timeout = Max(until - monotonic_now(), 1);

	my_handler_slot->is_resting = true;
	my_handler_slot->is_engaged = false;
	if (all->busy_since != 0)
		pgstat_report_activity(STATE_IDLE, nullptr);
	/* if the last message came too late to share a flush, waking up for one is probably a waste */
	if (all->last_pause > flush_delay)
		all->flush.settle();
	wait_for_messages(all,
					  all->busy_since != 0 && all->last_pause <= flush_delay ? Min(timeout, flush_delay) : timeout);
	all->busy_since = 0;
	all->flush.settle();
}

/* Have the pulse follow the queues that this process may leave waiting. */
void
announce_turn(Assignments *all, const Assignment *assignment, bool has_switched)
{
	all->turn_began_at = monotonic_now();
	if (all->busy_since == 0)
	{
		all->busy_since = all->turn_began_at;
		all->last_pause = all->turn_began_at - all->worked_at;
	}

	const bool takes_long = !assignment->has_run || assignment->wary_turns > 0 ||
							all->turn_began_at - all->busy_since >= handler_short_time;

	if (my_handler_slot->is_engaged ? has_switched
									: takes_long && (all->items.count > 1 || assignment->run.row.workers > 1))
	{
		my_handler_slot->is_engaged = true;
		handler_tell_attendant(agenda_here());
	}
}

bool
take_up(Assignments *all, Assignment *assignment)
{
	const HandlerRow *row = &assignment->run.row;
	const bool has_switched = my_handler_slot->handler != row->id;
	const HandlerTakeUp result = my_handler_slot->is_spare && handler_takes_long(row)
									 ? HandlerTakeUp::is_full
									 : handler_slot_take_up(row->id, row->workers);

	if (result != HandlerTakeUp::done)
	{
		hold(all, assignment,
			 monotonic_now() + (result == HandlerTakeUp::is_full ? USECS_PER_SEC / 10 : USECS_PER_SEC));
		return false;
	}
	announce_turn(all, assignment, has_switched);
	assignment->run.flush = all->flush;
	return true;
}

/* In a circle. */
Assignment *
take_up_next(Assignments *all)
{
	for (int i = 0; i < all->items.count; i++)
		if (Assignment *assignment = &all->items.items[all->next++ % all->items.count];
			assignment->is_due && take_up(all, assignment))
		{
			all->next %= all->items.count;
			return assignment;
		}
	return nullptr;
}

} // namespace

bool
handler_must_leave()
{
	handler_slots_notice_prepared();
	return my_handler_slot->order != HandlerOrder::none || !setting_handlers;
}

void
handler_reload_settings()
{
	if (!ConfigReloadPending)
		return;
	ConfigReloadPending = false;
	ProcessConfigFile(PGC_SIGHUP);
}

void
assignments_read(Assignments *all)
{
	if (all->set != nullptr)
		MemoryContextDelete(all->set->memory);
	StartTransactionCommand();
	PushActiveSnapshot(GetTransactionSnapshot());
	MemoryContextSwitchTo(TopMemoryContext);
	all->set = queue_set_create();
	MemoryContextSwitchTo(all->set->memory);
	all->set->also = gate_key(News::notify, own_install_id(), 0);
	all->version = current_version(all->set);
	all->items = {};
	all->next = 0;
	for (const HandlerRow &row : handlers_read(&my_handler_slot->tenant))
	{
		const bool is_due = row.id == my_handler_slot->handler && !my_handler_slot->is_resting;

		if (get_role_oid(row.role, true) != my_handler_slot->role)
			continue;
		all->items.append({{row, true},
						   psprintf("queen handler: %s for queue \"%s\"", handler_function_text(&row), row.queue),
						   is_due});
		queue_set_add(all->set, &my_handler_slot->tenant, name_from_cstring(row.queue),
					  name_from_cstring(row.is_of_log() ? row.group : "default"),
					  row.is_of_log() ? WantedKind::log : WantedKind::work);
	}
	if (all->worked_at == 0)
		all->looked_at = all->worked_at = monotonic_now();
	PopActiveSnapshot();
	CommitTransactionCommand();
}

Assignment *
assignments_next(Assignments *all)
{
	for (;;)
	{
		if (all->version != current_version(all->set))
			assignments_read(all);

		(void) end_holds(all);
		if (all->items.count > 1 && all->busy_since != 0 && monotonic_now() - all->looked_at >= look_interval &&
			std::ranges::any_of(all->items, &Assignment::is_due))
			wait_for_messages(all, 0);
		/* however short its turn is, a new process gets one round */
		if (Assignment *assignment = take_up_next(all))
			return assignment;

		const core::Micros leaves_at = all->worked_at + linger_time;
		const core::Micros hold_ends_at = end_holds(all);

		if (all->items.count == 0 || handler_must_leave() || monotonic_now() >= leaves_at)
			return nullptr;
		rest(all, Min(leaves_at, hold_ends_at));
		handler_reload_settings();
		if (handler_must_leave())
			return nullptr;
	}
}

void
assignments_note_end(Assignments *all, Assignment *assignment, RoundEnd end)
{
	const core::Micros now = monotonic_now();
	ListWait pace = {};

	if (!assignment->has_run && end != RoundEnd::troubled)
		handler_note_trouble(nullptr);
	all->flush = assignment->run.flush;
	assignment->has_run = true;
	assignment->is_due = end == RoundEnd::more;
	assignment->wary_turns =
		now - all->turn_began_at >= handler_short_time ? wary_turns : Max(assignment->wary_turns - 1, 0);
	if (end == RoundEnd::barred)
	{
		/* nothing announces that a function has been created again, or a right granted */
		hold(all, assignment, now + handler_retry_interval);
		my_handler_slot->handler = 0;
	}
	else if (end != RoundEnd::idle)
	{
		assignment->vain_waits = 0;
		all->worked_at = now;
	}
	else if (assignment->vain_waits > 0)
	{
		all->has_waited_in_vain = true;
		list_wait_pace(&pace, assignment->vain_waits);
		if (pace.rest > 0)
			hold(all, assignment, now + pace.rest);
	}
}

} // namespace queen
