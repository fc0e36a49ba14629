/*
 * client.cpp: is the client of this session still connected? See client.h.
 *
 * Raises when it is not, and when the session is cancelled. No locks. Runs in backends.
 */
#include "server/processes/client.h"

#include "server/clock.h"

/* Declared here because libpq/libpq.h needs the headers of the server's encryption libraries. */
extern "C"
{
extern PGDLLIMPORT WaitEventSet *FeBeWaitSet;
extern bool pq_check_connection(void);
}

namespace queen
{

namespace
{

/* The socket's place in the set, and the set's size. */
constexpr int set_socket = 0;
constexpr int set_size = 3;

bool
can_tell()
{
	return MyProcPort != nullptr && whereToSendOutput == DestRemote && WaitEventSetCanReportClosed();
}

/* As client_connection_check_interval does it. */
void
end_session()
{
	ClientConnectionLost = true;
	InterruptPending = true;
	CHECK_FOR_INTERRUPTS();
}

} // namespace

void
client_check()
{
	if (can_tell() && !pq_check_connection())
		end_session();
}

void
client_sleep(long timeout_ms, uint32 wait_event)
{
	const int64 began = monotonic_now();

	if (can_tell())
	{
		WaitEvent events[set_size];
		int count;

		/* no need to restore this: every user of the set first sets its own events */
		ModifyWaitEvent(FeBeWaitSet, set_socket, WL_SOCKET_CLOSED, nullptr);
		count = WaitEventSetWait(FeBeWaitSet, timeout_ms, events, lengthof(events), wait_event);
		for (int i = 0; i < count; i++)
		{
			if (events[i].events & WL_POSTMASTER_DEATH)
				proc_exit(1);
			if (events[i].events & WL_SOCKET_CLOSED)
				end_session();
		}
	}
	else
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, timeout_ms, wait_event);
	slow_log_excuse(monotonic_now() - began);
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
}

} // namespace queen
