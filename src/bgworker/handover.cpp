/*
 * handover.cpp: the beginning and the end of a worker's turn. See handover.h and README.md.
 *
 * Raises only at the beginning. Locks: the registry's, and that of the gates' databases. Runs in workers.
 */
#include "bgworker/handover.h"

#include <algorithm>

#include "bgworker/registry.h"
#include "consumer/work_notify.h"
#include "server/clock.h"
#include "server/settings.h"
#include "timers/due.h"
#include "wakeup/board.h"
#include "wakeup/gates.h"
#include "wakeup/notify_queue.h"
#include "workqueue/flows/fan_in.h"

namespace queen
{

namespace
{

constinit Agenda *own_agenda = nullptr;
constinit WorkerKind my_kind = WorkerKind::launcher;
constinit bool has_ended = false;

void
attend_agenda()
{
	own_agenda->due[(int) WorkerKind::pulse] = DT_NOEND;
	gates_attend();
	/* another process has heard of the timers since we last did */
	due_from_bottom();
}

/* Returns false if another process was the attendant. From here on, commits turn to the launcher. */
bool
stop_attending()
{
	int32 me = my_proc_number() + 1;

	gates_stop_attending();
	return own_agenda->attendant.compare_exchange_strong(me, 0);
}

void
at_exit(int, Datum)
{
	if (my_kind == WorkerKind::keeper)
	{
		own_agenda->standing_in = false;
		own_agenda->keeper = 0;
	}
	if (stop_attending())
		agenda_request(own_agenda, WorkerKind::pulse);
	/* the keeper decides whether another is needed */
	if (my_kind == WorkerKind::compactor)
		agenda_request(own_agenda, WorkerKind::keeper);
	else if (!has_ended)
		agenda_request(own_agenda, my_kind);
}

/* Two processes that fired at once could reorder the timers of a partition. */
void
relieve_keeper()
{
	own_agenda->attendant = my_proc_number() + 1;
	while (own_agenda->standing_in)
	{
		if (registry_must_leave() || registry_turn_is_over())
			proc_exit(0);
		(void) WaitLatch(nullptr, WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, 2, PG_WAIT_EXTENSION);
		QueryCancelPending = false;
		CHECK_FOR_INTERRUPTS();
	}
	attend_agenda();
}

/* If nothing was written since this keeper started, it has seen everything that time alone will bring. */
void
plan_next_keeper()
{
	const TimestampTz now = GetCurrentTimestamp();
	const TimestampTz visit = agenda_next_visit(own_agenda);
	const TimestampTz was_quiet_until = own_agenda->quiet_until;
	const auto foreseen = [](Chore chore) { return agenda_foreseen[(int) chore]; };
	/* the jitter keeps databases that fell asleep together from waking together */
	const TimestampTz due = std::min<TimestampTz>(
		{now + (int64) pg_prng_uint64_range(&pg_global_prng_state, longest_sleep / 2, longest_sleep),
		 std::max<TimestampTz>(foreseen(Chore::punctual), now + USECS_PER_SEC + own_agenda->round_cost),
		 std::max(foreseen(Chore::statistics), visit),
		 std::max<TimestampTz>({foreseen(Chore::clean_up), visit, now + setting_maintain_interval * USECS_PER_SEC})});

	agenda_request(own_agenda, WorkerKind::keeper, due);
	if (!own_agenda->changed && setting_collect_interval > 0)
		own_agenda->quiet_until = std::min(due, foreseen(Chore::statistics));
	/* a commit sets the flag and then lowers the time, so one of us undoes the line above */
	if (own_agenda->changed)
	{
		(void) agenda_lower(&own_agenda->quiet_until, was_quiet_until);
		agenda_request(own_agenda, WorkerKind::keeper, visit);
	}
}

} // namespace

void
handover_begin(WorkerKind kind)
{
	own_agenda = agenda_here();
	my_kind = kind;
	before_shmem_exit(at_exit, (Datum) 0);
	own_agenda->due[(int) kind] = DT_NOEND;
	if (kind == WorkerKind::pulse)
		relieve_keeper();
	if (kind != WorkerKind::keeper)
		return;
	own_agenda->keeper = my_proc_number() + 1;
	(void) agenda_lower(&own_agenda->quiet_until, GetCurrentTimestamp());
	own_agenda->changed = false;
}

bool
handover_stand_in()
{
	int32 nobody = 0;

	if (my_kind != WorkerKind::keeper)
		return false;
	own_agenda->standing_in = true;

	const bool begins = own_agenda->attendant.compare_exchange_strong(nobody, my_proc_number() + 1);

	if (begins)
		attend_agenda();
	else if (!agenda_attends())
		board_stop();
	own_agenda->standing_in = false;
	return begins;
}

bool
handover_enter_task()
{
	if (my_kind != WorkerKind::keeper)
		return true;
	/* We write standing_in and then read attendant; a new pulse does the reverse, so one of us sees the other. */
	own_agenda->standing_in = true;
	return agenda_attends();
}

void
handover_leave_task()
{
	if (my_kind == WorkerKind::keeper)
		own_agenda->standing_in = false;
}

bool
handover_is_notifying()
{
	return notify_pending() || work_notify_is_busy();
}

void
handover_end(Leftovers left)
{
	const core::Micros now = monotonic_now();

	has_ended = true;
	if (stop_attending())
	{
		const core::Micros due =
			left.pulse_is_troubled || notify_pending() ? now : std::min(work_notify_due(), fan_in_due());

		if (due != core::never)
			agenda_request(own_agenda, WorkerKind::pulse, GetCurrentTimestamp() + Min(due - now, longest_sleep));
		if (left.pulse_is_troubled)
			registry_pause(WorkerKind::pulse, now + core::min_back_off);
	}
	if (left.is_troubled)
		registry_pause(my_kind, now + core::min_back_off);
	if (my_kind == WorkerKind::keeper && left.is_busy)
		agenda_request(own_agenda, WorkerKind::keeper);
	else if (my_kind == WorkerKind::keeper)
		plan_next_keeper();
}

} // namespace queen
