/*
 * pace.h: the timing of a worker whose calls each state all that it holds. README.md has the rules. Never raises.
 */
#ifndef QUEEN_CONSUMER_PACE_H
#define QUEEN_CONSUMER_PACE_H

#include "consumer/roster.h"
#include "consumer/take.h"

namespace queen
{

/* The state of one call. Its functions are listed in the order of their use. */
struct Pace
{
	PaceTimes times;
	Holding holding;
	bool has_roster;
	bool rests_in_call; /* a pooler would hide a death between two calls */

	/* Decide which heartbeats are due. follows_loss: the previous call has had no answer. */
	void begin(const RosterEntry &worker, bool pooled, bool follows_loss);

	/* The reports have been applied. */
	void note_reports();

	/* A delivery runs alone or waits to, so the worker starts no other. */
	bool
	is_alone() const
	{
		return times.alone_until != 0;
	}

	/* For how long the call may sleep. may_be_done: the worker must hear at once if it holds nothing. */
	int64 bound(int64 timeout, bool may_be_done) const;

	/*
	 * Store the times, and return for how long the worker rests unless an outcome is due. may_be_ready: the call has not
	 * looked, or not taken what it found.
	 */
	int64 finish(uint64 worker, const WorkerTake &take, bool may_be_ready);
};

} // namespace queen

#endif
