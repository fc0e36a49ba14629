/*
 * gate.h: decides how many waiters to wake, and when. It only counts; the caller owns the wait list and its lock.
 *
 * Each candidate that becomes ready makes one waiter due. Due waiters are woken as soon as all those woken earlier have
 * answered (looked for work), or when the interval since the last wakeup has passed. Nothing here waits.
 */
#ifndef QUEEN_CORE_GATE_H
#define QUEEN_CORE_GATE_H

#include <cstdint>

#include "core/assertion.h"

namespace queen::core
{

struct Gate
{
	std::uint32_t waiting; /* in the list */
	std::uint32_t due;	   /* how many of those the next wakeup includes */
	std::uint32_t woken;   /* off the list, but have not answered yet */
	std::int64_t last_wake;
};

/* Add a waiter that is not due. */
inline void
gate_enter(Gate &gate) noexcept
{
	gate.waiting++;
}

/* Remove a waiter that was not woken. */
inline void
gate_leave(Gate &gate, bool due) noexcept
{
	QUEEN_ASSERT(due ? gate.due > 0 : gate.waiting > gate.due);
	gate.waiting--;
	gate.due -= due ? 1 : 0;
}

/* How many more waiters can become due for `ready` new candidates. */
inline std::uint32_t
gate_room(const Gate &gate, std::uint32_t ready) noexcept
{
	QUEEN_ASSERT(gate.due <= gate.waiting);
	return ready < gate.waiting - gate.due ? ready : gate.waiting - gate.due;
}

/*
 * These return how many waiters to wake and remove from the list now: all that are due, or none.
 *   gate_promise  `more` waiters have become due, at most gate_room()
 *   gate_answer   a woken waiter has looked for work
 *   gate_tick     the interval may have passed
 */
std::uint32_t gate_promise(Gate &gate, std::uint32_t more, std::int64_t now, std::int64_t interval) noexcept;
std::uint32_t gate_answer(Gate &gate, std::int64_t now) noexcept;
std::uint32_t gate_tick(Gate &gate, std::int64_t now, std::int64_t interval) noexcept;

/* When to call gate_tick next; INT64_MAX if there is no need. */
std::int64_t gate_tick_at(const Gate &gate, std::int64_t interval) noexcept;

} // namespace queen::core

#endif
