/*
 * watchdog.cpp: the timer that ends a handler's call. See watchdog.h.
 *
 * Never raises. No locks. Runs in handlers' processes and backends, partly in the handler of SIGALRM.
 */
#include "handlers/watchdog.h"

#include "server/clock.h"
#include "server/processes/handler_slots.h"

namespace queen
{

namespace
{

constexpr int tick_ms = 50;
constexpr int ticks_until_termination = 3000 / tick_ms;

constinit TimeoutId timer = MAX_TIMEOUTS;
constinit volatile core::Micros deadline = 0; /* 0: there is no call */
constinit volatile Interruption interruption = Interruption::none;
constinit volatile int overdue_ticks = 0;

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
	overdue_ticks = overdue_ticks + 1;
	if (overdue_ticks > ticks_until_termination)
		ProcDiePending = true;
	InterruptPending = true;
}

} // namespace

void
watchdog_start()
{
	if (timer == MAX_TIMEOUTS)
		timer = RegisterTimeout(USER_TIMEOUT, tick);
	if (!get_timeout_active(timer))
		enable_timeout_every(timer, TimestampTzPlusMilliseconds(GetCurrentTimestamp(), tick_ms), tick_ms);
}

void
watchdog_begin_call(int64 timeout)
{
	/* the call finds earlier cancellations when it locks its jobs */
	if (my_handler_slot != nullptr)
		my_handler_slot->has_cancelled_job = false;
	interruption = Interruption::none;
	deadline = monotonic_now() + timeout;
	watchdog_start();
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
	overdue_ticks = 0;
	if (my_handler_slot == nullptr)
		disable_timeout(timer, false);
	if (interruption != Interruption::none)
		QueryCancelPending = false;
	return interruption;
}

} // namespace queen
