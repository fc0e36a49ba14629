/*
 * waiting.h: the loop that waits for work: look, sleep until woken or until a timeout, look again.
 *
 * Raises what the look raises, and when the session is cancelled. Takes no lock or snapshot of its own, and neither
 * starts nor ends a transaction.
 */
#ifndef QUEEN_WAKEUP_WAITING_H
#define QUEEN_WAKEUP_WAITING_H

#include "server/calls/errors.h"
#include "server/function_ref.h"
#include "server/pg.h"
#include "wakeup/gates.h"

namespace queen
{

/* What a look has found. */
struct WaitLook
{
	bool ready;
	core::hotlist::Micros until; /* when work may appear without a wake; `never` if unknown */
	core::hotlist::RingRef ring; /* shows whether another look is worthwhile; id 0: always look */
	bool limited;				 /* the ring's candidates may be refused */
};

/* What shared memory shows of a ring that a process waits at. */
enum class RingNews
{
	nothing,
	ready,
	look, /* it owes a walk, or is gone */
};

struct WaitCalls
{
	/*
	 * Enters the gates (gates_enter), then looks for work, relying only on what it read after entering. May end its
	 * transaction. Its memory context lasts until the next look.
	 */
	WaitLook (*look)(void *arg);
	void *arg;
	bool ready_is_enough; /* a ring with candidates needs no look */
	Name queue;			  /* for the trace */
	bool in_transaction;  /* it sleeps in its caller's transaction, and must make way for DDL */
	RingNews (*ring_news)(core::hotlist::RingRef ring); /* required if a look returns a ring */
	bool (*is_called_off)(); /* for a set of queues: asked whenever the latch is set; may be null */
};

/*
 * The time of the next poll, at most delay from now. Where polls are only a safeguard, all waiters make them at the same
 * moments, because waking a cold processor costs more than the poll. Where they find the work, they stay spread out.
 */
inline core::hotlist::Micros
next_poll(core::hotlist::Micros now, core::hotlist::Micros delay)
{
	return gates_exist() ? (now / delay + 1) * delay : now + delay;
}

/* Polling starts at queen.wait_poll_interval divided by this. */
inline constexpr int64 first_poll_divisor = 10;

/* The longest wait. */
inline constexpr int64 max_wait = USECS_PER_DAY;

/*
 * Wait up to timeout microseconds for a look to find work. Returns false on timeout. With in_transaction, also when
 * another session waits for a lock that the transaction holds on the extension's tables.
 */
bool wait_for_work(const WaitCalls *calls, int64 timeout);

/*
 * Run fn(arg), and release the locks that it took on tables, unless it has written something or returns true. Temporary
 * files that are to outlive it need a resource owner from outside.
 */
void keep_locks_if(FunctionRef<bool()> fn);

/*
 * Look for work in that way, since a call that sleeps with locks on the tables would hold up ALTER EXTENSION, and all that
 * wait for it. Raises if the extension is no longer the one with this install_id.
 */
WaitLook look_and_unlock(const WaitCalls *calls, Oid install_id);

/* Run check(), which checks a call. If its argument argno tells it to wait, keep no locks. */
template <typename Check>
void
check_before_wait(FunctionCallInfo fcinfo, int argno, Check check)
{
	const Interval *wait = PG_ARGISNULL(argno) ? nullptr : PG_GETARG_INTERVAL_P(argno);

	if (wait == nullptr || (wait->time == 0 && wait->day == 0))
		check();
	else
		keep_locks_if([&] {
			check();
			return false;
		});
}

} // namespace queen

#endif
