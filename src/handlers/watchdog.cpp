/*
 * watchdog.cpp: the timer that ends a handler's call. See watchdog.h.
 *
 * Never raises. No locks. Runs in handlers' processes and backends, partly in the handler of SIGALRM.
 */
#include "handlers/watchdog.h"

#include <csignal>
#include <sys/time.h>

#include "server/clock.h"
#include "server/processes/handler_slots.h"

namespace queen
{

namespace
{

constexpr int tick_ms = 50;
constexpr core::Micros termination_delay = 3 * USECS_PER_SEC;

constinit TimeoutId timer = MAX_TIMEOUTS;
constinit volatile core::Micros deadline = 0; /* 0: there is no call */
constinit volatile Interruption interruption = Interruption::none;
constinit volatile core::Micros terminates_at = 0;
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
		return Interruption::timeout;
	return my_handler_slot != nullptr && my_handler_slot->has_cancelled_job ? Interruption::cancelled_job
																			: Interruption::none;
}

/* The server sets the latch. */
void
tick()
{
	const Interruption reason = reason_to_interrupt();

	if (reason == Interruption::none || proc_exit_inprogress)
		return;
	if (deadline != 0)
	{
		interruption = reason;
		QueryCancelPending = true;
	}
	if (terminates_at == 0)
		terminates_at = monotonic_now() + termination_delay;
	if (monotonic_now() >= terminates_at)
		ProcDiePending = true;
	if (my_handler_slot != nullptr && monotonic_now() >= terminates_at + USECS_PER_SEC)
		my_handler_slot->is_stuck = true;
	InterruptPending = true;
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

	if ((server_alarm.sa_flags & SA_SIGINFO) != 0)
		server_alarm.sa_sigaction(signal, info, context);
	else
		server_alarm.sa_handler(signal);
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
	struct sigaction action = {};

	/* in two steps, since a signal may come before the old action has been stored */
	(void) sigaction(SIGALRM, nullptr, &server_alarm);
	action.sa_sigaction = on_alarm;
	action.sa_flags = SA_SIGINFO | SA_RESTART;
	(void) sigaction(SIGALRM, &action, nullptr);
	watchdog_alert();
}

void
watchdog_alert()
{
	(void) kill(MyProcPid, SIGALRM);
}

void
watchdog_begin_call(int64 timeout)
{
	/* the call finds earlier cancellations when it locks its jobs */
	if (my_handler_slot != nullptr)
		my_handler_slot->has_cancelled_job = false;
	interruption = Interruption::none;
	deadline = monotonic_now() + timeout;
	if (timer == MAX_TIMEOUTS)
		timer = RegisterTimeout(USER_TIMEOUT, tick);
	enable_timeout_every(timer, GetCurrentTimestamp() + timeout, tick_ms);
	/* that may have put off the next tick */
	if (reason_to_interrupt() != Interruption::none)
		watchdog_alert();
}

Interruption
watchdog_interruption()
{
	return interruption;
}

Interruption
watchdog_end_call()
{
	deadline = 0;
	terminates_at = 0;
	disable_timeout(timer, false);
	if (interruption != Interruption::none)
		QueryCancelPending = false;
	return interruption;
}

} // namespace queen
