/*
 * pulse.cpp: the tasks of a database's pulse: short work at exact times, which slow work must not delay.
 *
 * Raises in tasks. Locks: see the files that the tasks call. Runs in pulses, and in keepers that stand in.
 */
#include "bgworker/process.h"
#include "consumer/work_notify.h"
#include "handlers/dispatch.h"
#include "queue/notify.h"
#include "server/clock.h"
#include "server/settings.h"
#include "timer_store/timer_wakeup.h"
#include "timers/fire.h"
#include "wakeup/gates.h"
#include "wakeup/notify_queue.h"
#include "workqueue/flows/fan_in.h"

namespace queen
{

/*
 * Send notifications, then handle pending wakes and hot-list deadlines. The order matters: a lock wait in the notifying
 * transaction resets the latch, so the gates must be checked after it.
 */
core::Micros
pulse_tick(core::Micros)
{
	const core::Micros notify_at = notify_tick();
	const core::Micros wake_at = gates_tick();

	if (work_notify_has_news())
		SetLatch(MyLatch);
	return notify_at == core::never && notify_pending() ? 0 : Min(notify_at, wake_at);
}

/* Fire a batch of due timers. */
core::Micros
pulse_fire(core::Micros)
{
	/* Sleeps are bounded, to retry failed steps and to notice clock changes and rows that were not announced. */
	constexpr int64 unsure_again = 5 * USECS_PER_SEC;
	constexpr int64 paused_again = USECS_PER_SEC;
	constexpr int64 look_again = 10 * USECS_PER_SEC;
	constexpr int64 idle_again = USECS_PER_MINUTE;
	TimestampTz now;
	TimestampTz until;
	FireStep step;

	if (!setting_timers)
	{
		/* ask not to be woken */
		(void) timer_wakeup_sleep(DT_NOBEGIN, DT_NOBEGIN);
		return core::never;
	}
	fire_step(PG_INT32_MAX, &step);
	now = GetCurrentTimestamp();
	/* a wait for a lock may have reset the latch that was set for another task */
	if (step.fired + step.failed + step.dropped + step.made > 0 || work_notify_has_news())
		SetLatch(MyLatch);
	if (step.paused)
	{
		/* timers announced meanwhile are seen after the pause */
		(void) timer_wakeup_sleep(DT_NOBEGIN, now + paused_again);
		return monotonic_now() + paused_again;
	}
	if (step.more)
		until = now;
	else if (!step.complete)
		until = Min(step.next, now + unsure_again);
	else
		until = Min(step.next, now + (step.next == DT_NOEND ? idle_again : look_again));
	/* a timer was announced since the step began */
	if (!timer_wakeup_sleep(until, step.more || !step.complete ? until : step.next))
		until = now;
	return until <= now ? 0 : monotonic_now() + (until - now);
}

static constexpr Task pulse_tasks[] = {
	{"wake", TaskNeeds::nothing, false, [] { return true; }, pulse_tick, true},
	{"timers", TaskNeeds::tables, false, timer_wakeup_exists, pulse_fire, true},
	{"flows", TaskNeeds::tables, false, fan_in_has_news, fan_in_task, true},
	{"work queues", TaskNeeds::tables, false, work_notify_take_news, handlers_dispatch, true},
};

} // namespace queen

void
queen_pulse_main(Datum)
{
	queen::worker_main(queen::WorkerKind::pulse, queen::pulse_tasks);
}
