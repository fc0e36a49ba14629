/*
 * timed_wait.cpp: lock waits with their own timeout. See timed_wait.h.
 *
 * Raises what fn raises. Sets the server's LockTimeout, which ProcSleep reads at each wait, and turns its error into a
 * return value. Runs in backends and workers.
 */
#include "server/transactions/timed_wait.h"

namespace queen
{

bool
run_with_timeout(int timeout_ms, bool respect_lock_timeout, void (*fn)(void *), void *arg)
{
	const int saved_timeout = LockTimeout;
	MemoryContext context = CurrentMemoryContext;
	const bool theirs_is_less =
		respect_lock_timeout && saved_timeout > 0 && (timeout_ms == 0 || saved_timeout < timeout_ms);
	volatile bool in_time = true;

	Assert(timeout_ms >= 0 && INTERRUPTS_CAN_BE_PROCESSED());
	if (!theirs_is_less)
		LockTimeout = timeout_ms;
	PG_TRY();
	{
		fn(arg);
	}
	PG_CATCH();
	{
		LockTimeout = saved_timeout;
		if (theirs_is_less || geterrcode() != ERRCODE_LOCK_NOT_AVAILABLE)
			PG_RE_THROW();
		MemoryContextSwitchTo(context);
		FlushErrorState();
		in_time = false;
	}
	PG_END_TRY();
	LockTimeout = saved_timeout;
	return in_time;
}

void
wait_and_release(int timeout_ms, void (*fn)(void *), void *arg)
{
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	ErrorData *volatile error = nullptr;

	BeginInternalSubTransaction(nullptr);
	PG_TRY();
	{
		(void) run_with_timeout(timeout_ms, true, fn, arg);
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
	}
	PG_END_TRY();
	RollbackAndReleaseCurrentSubTransaction();
	MemoryContextSwitchTo(context);
	CurrentResourceOwner = owner;
	if (error != nullptr)
		ReThrowError(error);
}

} // namespace queen
