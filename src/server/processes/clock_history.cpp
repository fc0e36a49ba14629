/*
 * clock_history.cpp: when the server's clock was last set. See clock_history.h.
 *
 * Raises only what logging raises. Locks: its own LWLock, briefly. Runs in the launcher, keepers and backends.
 */
#include "server/processes/clock_history.h"

#include "server/processes/agenda.h"

namespace queen
{

namespace
{

struct ClockMemory
{
	LWLock lock;
	ClockWatch watch;
	ClockHistory history;
};

constinit ClockMemory *clock_memory = nullptr;

void
lay_out_clock(void *memory)
{
	memset(memory, 0, sizeof(ClockMemory));
	LWLockInitialize(&((ClockMemory *) memory)->lock, LWLockNewTrancheId("queen_clock"));
}

/* Returns by how much the clock was set forward. */
int64
look_at_clock(ClockWatch *watch, ClockHistory *history)
{
	const int64 moved = watch->step();
	const TimestampTz now = GetCurrentTimestamp();
	const ClockLook look = {now, monotonic_now(), ReadNextTransactionId()};
	const ClockLook &last = history->last_look;

	/* a standby that was just promoted may have been started long ago */
	if (last.monotonic == 0)
		history->step = {look.monotonic, Min(Max(PgStartTime, now - clock_tolerance), now), DT_NOBEGIN, look.next_xid};
	else if (moved < 0)
		history->step = {look.monotonic, now - (look.monotonic - last.monotonic),
						 last.wall > now + clock_large_step ? last.wall : DT_NOBEGIN, look.next_xid};
	else if (now > last.undisturbed() + clock_large_step)
		history->before_jump = last;
	history->last_look = look;
	return moved;
}

void
report_step(int64 moved)
{
	const long long seconds = (std::abs(moved) + USECS_PER_SEC / 2) / USECS_PER_SEC;

	for (Agenda &agenda : agendas())
	{
		if (moved > 0)
			agenda.clock_was_set = true;
		agenda.changed = true;
		agenda.quiet_until = DT_NOBEGIN;
		agenda_request(&agenda, WorkerKind::keeper);
	}
	if (moved > 0)
		ereport(LOG, (errmsg("queen: the system clock has jumped forward by %lld s", seconds),
					  errdetail("Timers fire, and messages and leases expire, as if that time had passed.")));
	else
		ereport(LOG, (errmsg("queen: the system clock has jumped back by %lld s", seconds),
					  errdetail("Timers wait until the clock reaches their time.")));
}

} // namespace

constinit const SharedPart clock_history_shared_part = {"queen clock", sizeof(ClockMemory), lay_out_clock,
														attach_to<clock_memory>};

ClockHistory
clock_history_update()
{
	static constinit ClockWatch own_watch = {};
	static constinit ClockHistory own = {};

	if (clock_memory == nullptr || RecoveryInProgress())
	{
		(void) look_at_clock(&own_watch, &own);
		return own;
	}
	LWLockAcquire(&clock_memory->lock, LW_EXCLUSIVE);

	const int64 moved = look_at_clock(&clock_memory->watch, &clock_memory->history);

	own = clock_memory->history;
	LWLockRelease(&clock_memory->lock);
	if (moved != 0)
		report_step(moved);
	return own;
}

int64
least_age(TimestampTz at, TimestampTz now)
{
	/* the caller may have read the clock long ago */
	if (at <= now || !is_from_future(at))
		return now - at;

	const ClockHistory history = clock_history_update();

	return history.last_look.monotonic - history.step.noticed;
}

bool
has_outlived(TimestampTz at, int64 age, TimestampTz now)
{
	const int64 left = age - least_age(at, now);

	if (left > 0)
		agenda_foresee(Chore::clean_up, now + Min(left, longest_sleep));
	return left <= 0;
}

} // namespace queen
