/*
 * timed_wait.cpp: lock waits with their own timeout. See timed_wait.h.
 *
 * Raises what fn raises. Sets the server's LockTimeout, which ProcSleep reads at each wait, and turns its error into a
 * return value. Runs in backends and workers.
 */
#include "server/transactions/timed_wait.h"

#include "server/own_worker.h"

namespace queen
{

namespace
{

/*
 * A commit keeps its locks while it waits for a synchronous standby. Those behind it must not time out, since a commit
 * without queen would not. A lock wait cannot be resumed after its error, so a periodic timeout postpones the server's.
 */
struct StandbyWatch
{
	TimestampTz limit; /* to which the timeout may be postponed; 0: not at all */
	TimestampTz checked_at;
	XLogRecPtr newest_awaited; /* at that time; before the first check, any commit counts */
};

constinit volatile StandbyWatch watch = {};
constinit TimeoutId watch_timeout = MAX_TIMEOUTS;

/*
 * Has a commit of this database waited for a standby since the last check? It need not be the oldest of that time, which
 * its client may have cancelled. Without a lock: a wrong answer costs one interval.
 */
bool
check_for_stall()
{
	XLogRecPtr newest = InvalidXLogRecPtr;
	bool is_stalled = false;

	for (const volatile PGPROC &process : std::span(ProcGlobal->allProcs, (Size) MaxBackends))
		if (const XLogRecPtr commit = process.waitLSN;
			commit != InvalidXLogRecPtr && process.pid != 0 && process.databaseId == MyDatabaseId)
		{
			is_stalled |= commit <= watch.newest_awaited;
			newest = Max(newest, commit);
		}
	watch.newest_awaited = newest;
	return is_stalled;
}

/* Runs in the handler of SIGALRM, which calls it only while the list of timeouts is consistent. */
void
postpone_if_stalled()
{
	const TimestampTz now = GetCurrentTimestamp();

	if (check_for_stall() && get_timeout_active(LOCK_TIMEOUT))
	{
		const TimestampTz end = get_timeout_finish_time(LOCK_TIMEOUT);
		const TimestampTz later = Min(end + (now - watch.checked_at), watch.limit);

		if (later > end)
			enable_timeout_at(LOCK_TIMEOUT, later);
	}
	watch.checked_at = now;
}

/* Our own workers commit asynchronously, and have other queues to serve. */
bool
may_wait_for_standby()
{
	const char *standbys = GetConfigOption("synchronous_standby_names", false, false);

	return standbys != nullptr && standbys[0] != '\0' && !is_own_background_worker();
}

void
set_watch_limit(TimestampTz limit)
{
	constexpr int max_interval_ms = 250;
	const bool was_on = watch.limit != 0;

	if (limit != 0 && watch_timeout == MAX_TIMEOUTS)
		watch_timeout = RegisterTimeout(USER_TIMEOUT, postpone_if_stalled);
	watch.limit = limit;
	if (limit == 0 && was_on)
		disable_timeout(watch_timeout, false);
	else if (limit != 0 && !was_on)
	{
		const int interval_ms = Min(setting_flush_timeout / 4 + 1, max_interval_ms);

		watch.checked_at = GetCurrentTimestamp();
		watch.newest_awaited = PG_UINT64_MAX;
		enable_timeout_every(watch_timeout, TimestampTzPlusMilliseconds(watch.checked_at, interval_ms), interval_ms);
	}
}

bool
run_timed(int timeout_ms, bool respect_lock_timeout, TimestampTz stall_limit, void (*fn)(void *), void *arg)
{
	const TimestampTz saved_limit = watch.limit;
	const int saved_timeout = LockTimeout;
	MemoryContext context = CurrentMemoryContext;
	const bool theirs_is_less =
		respect_lock_timeout && saved_timeout > 0 && (timeout_ms == 0 || saved_timeout < timeout_ms);
	volatile bool in_time = true;

	Assert(timeout_ms >= 0 && INTERRUPTS_CAN_BE_PROCESSED());
	set_watch_limit(theirs_is_less ? 0 : stall_limit);
	if (!theirs_is_less)
		LockTimeout = timeout_ms;
	PG_TRY();
	{
		fn(arg);
		/* a wait under a buffer lock, as for extending an index, goes on after its timeout, and leaves that pending */
		if (get_timeout_indicator(LOCK_TIMEOUT, false))
			CHECK_FOR_INTERRUPTS();
	}
	PG_CATCH();
	{
		LockTimeout = saved_timeout;
		set_watch_limit(saved_limit);
		if (theirs_is_less || geterrcode() != ERRCODE_LOCK_NOT_AVAILABLE)
			PG_RE_THROW();
		MemoryContextSwitchTo(context);
		FlushErrorState();
		in_time = false;
	}
	PG_END_TRY();
	LockTimeout = saved_timeout;
	set_watch_limit(saved_limit);
	return in_time;
}

} // namespace

bool
run_with_timeout(int timeout_ms, bool respect_lock_timeout, void (*fn)(void *), void *arg)
{
	return run_timed(timeout_ms, respect_lock_timeout, 0, fn, arg);
}

bool
within_flush_timeout(void (*fn)(void *), void *arg)
{
	const bool respect_lock_timeout = !transaction_flushing();
	/* in a nested call, LockTimeout is not the user's */
	TimestampTz stall_limit = watch.limit;

	if (stall_limit == 0 && setting_flush_timeout > 0 && may_wait_for_standby())
		stall_limit = respect_lock_timeout && LockTimeout > 0
						  ? TimestampTzPlusMilliseconds(GetCurrentTimestamp(), LockTimeout)
						  : DT_NOEND;
	return run_timed(setting_flush_timeout, respect_lock_timeout, stall_limit, fn, arg);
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
