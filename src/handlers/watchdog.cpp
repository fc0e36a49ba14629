/*
 * watchdog.cpp: the timer that ends a handler's call. See watchdog.h.
 *
 * Never raises. No locks. Runs in handlers' processes and backends, partly in the handlers of SIGALRM and SIGINT.
 */
#include "handlers/watchdog.h"

#include <csignal>

#include "server/clock.h"
#include "server/processes/handler_slots.h"

namespace queen
{

namespace
{

constexpr int tick_ms = 50;

/* Delays are counted in ticks, so that a stall of the machine does not use them up. */
constexpr int standby_ticks = 1000 / tick_ms;
constexpr int termination_ticks = 3000 / tick_ms;
constexpr int stuck_ticks = 4000 / tick_ms;

constinit TimeoutId timer = MAX_TIMEOUTS;
constinit volatile core::Micros deadline = 0;	   /* 0: there is no call */
constinit volatile core::Micros call_deadline = 0; /* a step may have an earlier one */
constinit volatile bool ignores_cancellations = false;
constinit volatile Interruption interruption = Interruption::none;
constinit volatile int ticks = 0;
constinit volatile int defied_ticks = 0; /* since the process could have reacted */
constinit volatile bool client_has_cancelled = false;
constinit volatile bool defers_cancels = false;
constinit volatile bool has_deferred_cancel = false;
constinit struct sigaction server_cancel = {};
constinit struct sigaction server_alarm = {};

Interruption
reason_to_interrupt()
{
	if (my_handler_slot != nullptr && my_handler_slot->order == HandlerOrder::break_off)
		return Interruption::exit;
	/* a cancel would end a commit's wait for its standby */
	if (deadline == 0 || MyProc->waitLSN != InvalidXLogRecPtr)
		return Interruption::none;
	if (monotonic_now() >= deadline)
		return deadline < call_deadline ? Interruption::step_timeout : Interruption::timeout;
	return my_handler_slot != nullptr && my_handler_slot->has_cancelled_job && !ignores_cancellations
			   ? Interruption::cancelled_job
			   : Interruption::none;
}

/* The server sets the latch. */
void
tick()
{
	const Interruption reason = reason_to_interrupt();

	if (reason == Interruption::none || proc_exit_inprogress)
		return;
	/* a call that has not seen its cancel yet would see a termination no sooner */
	if (deadline == 0 || defied_ticks > 0 || (ticks > 0 && !QueryCancelPending))
		defied_ticks = defied_ticks + 1;
	ticks = ticks + 1;
	if (deadline != 0)
		interruption = reason;
	/* a standby that is missing must not keep the process from giving its batch back */
	if (MyProc->waitLSN != InvalidXLogRecPtr ? ticks >= standby_ticks : deadline != 0)
		QueryCancelPending = true;
	if (defied_ticks >= termination_ticks)
		ProcDiePending = true;
	if (my_handler_slot != nullptr && ticks >= stuck_ticks)
		my_handler_slot->is_stuck = true;
	InterruptPending = true;
}

/* In a handler's process, on_alarm ticks. */
void
on_timeout()
{
	if (my_handler_slot == nullptr)
		tick();
}

void
intercept(int signal, void (*handler)(int, siginfo_t *, void *), struct sigaction *of_server)
{
	struct sigaction action = {};

	/* in two steps, since a signal may come before the old action has been stored */
	(void) sigaction(signal, nullptr, of_server);
	action.sa_sigaction = handler;
	action.sa_flags = SA_SIGINFO | SA_RESTART;
	(void) sigaction(signal, &action, nullptr);
}

void
pass_on(const struct sigaction *action, int signal, siginfo_t *info, void *context)
{
	if ((action->sa_flags & SA_SIGINFO) != 0)
		action->sa_sigaction(signal, info, context);
	else
		action->sa_handler(signal);
}

void
on_cancel(int signal, siginfo_t *info, void *context)
{
	/* lock_timeout sends the same signal */
	const bool is_cancel = !get_timeout_indicator(LOCK_TIMEOUT, false);

	if (is_cancel && my_handler_slot == nullptr)
		client_has_cancelled = true;
	/* a client must be able to end a wait for a lock or a standby */
	if (is_cancel && defers_cancels && MyProc->waitLock == nullptr && MyProc->waitLSN == InvalidXLogRecPtr)
		has_deferred_cancel = true;
	else
		pass_on(&server_cancel, signal, info, context);
}

/*
 * Ticks begin only when there is a reason, since each signal cuts a function's sleep short. A signal handler must not
 * enable a timeout, so this sets the server's timer itself; the server takes an early alarm for a spurious one.
 */
void
on_alarm(int signal, siginfo_t *info, void *context)
{
	constexpr struct itimerval next_tick = {.it_value = {0, tick_ms * 1000L}};
	const int saved_errno = errno;

	pass_on(&server_alarm, signal, info, context);
	if (!proc_exit_inprogress && reason_to_interrupt() != Interruption::none)
	{
		tick();
		(void) setitimer(ITIMER_REAL, &next_tick, nullptr);
	}
	errno = saved_errno;
}

} // namespace

void
watchdog_start()
{
	intercept(SIGALRM, on_alarm, &server_alarm);
	intercept(SIGINT, on_cancel, &server_cancel);
	watchdog_alert();
}

void
watchdog_watch_client()
{
	client_has_cancelled = false;
	defers_cancels = false;
	has_deferred_cancel = false;
	intercept(SIGINT, on_cancel, &server_cancel);
}

void
watchdog_unwatch_client()
{
	(void) sigaction(SIGINT, &server_cancel, nullptr);
}

void
watchdog_alert()
{
	(void) kill(MyProcPid, SIGALRM);
}

/* HOLD_CANCEL_INTERRUPTS would also hold back the timeouts of lock waits. */
void
watchdog_defer_cancels(bool defers)
{
	defers_cancels = defers;
	if (defers && QueryCancelPending)
	{
		QueryCancelPending = false;
		has_deferred_cancel = true;
	}
	else if (!defers && has_deferred_cancel)
	{
		has_deferred_cancel = false;
		QueryCancelPending = true;
		InterruptPending = true;
	}
}

void
watchdog_begin_call(int64 timeout)
{
	/* the call finds earlier cancellations when it locks its jobs */
	if (my_handler_slot != nullptr)
		my_handler_slot->has_cancelled_job = false;
	interruption = Interruption::none;
	ignores_cancellations = false;
	call_deadline = monotonic_now() + timeout;
	if (timer == MAX_TIMEOUTS)
		timer = RegisterTimeout(USER_TIMEOUT, on_timeout);
	(void) watchdog_limit_step(0);
}

bool
watchdog_limit_step(int64 timeout)
{
	const core::Micros now = monotonic_now();

	/* a function that has caught the cancel must not get more time */
	if (interruption != Interruption::none)
		return false;
	deadline = timeout != 0 ? Min(now + timeout, call_deadline) : call_deadline;
	enable_timeout_every(timer, GetCurrentTimestamp() + (deadline - now), tick_ms);
	/* that may have put off the next tick */
	if (reason_to_interrupt() != Interruption::none)
		watchdog_alert();
	return true;
}

void
watchdog_ignore_cancellations()
{
	ignores_cancellations = interruption == Interruption::none;
}

Interruption
watchdog_interruption()
{
	return client_has_cancelled ? Interruption::client : interruption;
}

Interruption
watchdog_end_call()
{
	deadline = 0;
	ticks = 0;
	defied_ticks = 0;
	if (my_handler_slot != nullptr)
		my_handler_slot->is_stuck = false;
	disable_timeout(timer, false);
	if (interruption != Interruption::none)
	{
		QueryCancelPending = false;
		has_deferred_cancel = client_has_cancelled;
	}
	return watchdog_interruption();
}

} // namespace queen
