/*
 * turns.h: shares a budget of background processes among databases. src/bgworker/README.md gives the rules.
 *
 * The caller supplies the time and the facts, carries out one move, and asks again.
 */
#ifndef QUEEN_CORE_TURNS_H
#define QUEEN_CORE_TURNS_H

#include "core/task_schedule.h"

namespace queen::core
{

enum class WorkerKind : int
{
	keeper,
	pulse,
	compactor,
	launcher, /* one for all databases */
};
inline constexpr int kinds_of_database = (int) WorkerKind::launcher;

enum class Activity : std::uint8_t
{
	barred, /* there is no process, and none may be started */
	absent,
	busy, /* also while it starts */
	resting,
	leaving,
};

/* One kind of worker in one database. */
struct TurnWorker
{
	Activity activity = Activity::absent;
	Micros since = 0;			  /* when it became busy, or was asked to leave */
	Micros waiting_since = never; /* since when its work has been due, without a process */

	bool
	is_at_work() const noexcept
	{
		return activity == Activity::busy || activity == Activity::resting;
	}

	bool
	has_process() const noexcept
	{
		return is_at_work() || activity == Activity::leaving;
	}
};

struct TurnDatabase
{
	TurnWorker workers[kinds_of_database];
	Micros used_until = 0;			/* until then it keeps processes that no other database needs */
	bool is_known = true;			/* a worker has found the extension */
	bool is_guess = false;			/* the pulse is due only because nobody has looked at the timers yet */
	bool keeper_is_slow = false;	/* its current step is too long for it to stand in for the pulse */
	bool keeper_is_blocked = false; /* a long step waits for a lock */

	TurnWorker &
	operator[](WorkerKind kind) noexcept
	{
		return workers[(int) kind];
	}

	const TurnWorker &
	operator[](WorkerKind kind) const noexcept
	{
		return workers[(int) kind];
	}
};

/* What one move remembers for the next. */
struct TurnHistory
{
	WorkerKind last_started = WorkerKind::pulse;
	Micros crowded_until = 0; /* a process had to make way not long before this time */
	Micros holds_until =
		0; /* set by the caller: until then the last process stays, so that others cannot take its slot */
};

struct TurnMove
{
	enum
	{
		none,
		start,
		stop,
	} action;
	std::uint32_t database; /* an index */
	WorkerKind kind;
	Micros again; /* without an action: when to ask again, unless a fact changes first */
};

/* room is the budget without the launcher. exiting processes still hold a slot, but belong to no database any more. */
TurnMove turns_next(std::span<const TurnDatabase> databases, int room, int exiting, Micros now,
					TurnHistory *history) noexcept;

} // namespace queen::core

#endif
