/*
 * waiting.h: the loop that waits for work: look, sleep until woken or until a timeout, look again.
 *
 * Raises what the look raises, and when the session is cancelled. Takes no lock or snapshot of its own, and neither
 * starts nor ends a transaction.
 */
#ifndef QUEEN_HOTLIST_WAITING_H
#define QUEEN_HOTLIST_WAITING_H

#include "hotlist/gates.h"
#include "server/errors.h"
#include "server/pg.h"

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
};

/* The longest wait. */
inline constexpr int64 wait_most = USECS_PER_DAY;

/* Wait up to timeout microseconds for a look to find work. Returns false on timeout. */
bool wait_for_work(const WaitCalls *calls, int64 timeout);

/* What shared memory shows of a ring that a process waits at. */
enum class RingNews
{
	nothing,
	ready,
	look, /* it owes a walk, or is gone */
};
RingNews ring_news(core::hotlist::RingRef ring);

} // namespace queen

#endif
