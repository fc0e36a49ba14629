/*
 * gate.cpp: decides how many waiters to wake, and when. See gate.h.
 */
#include "core/gate.h"

namespace queen::core
{

namespace
{

std::uint32_t
wake_due(Gate &gate, std::int64_t now) noexcept
{
	const std::uint32_t wake = gate.due;

	if (wake == 0)
		return 0;
	gate.waiting -= wake;
	gate.woken += wake;
	gate.due = 0;
	gate.last_wake = now;
	return wake;
}

} // namespace

std::uint32_t
gate_promise(Gate &gate, std::uint32_t more, std::int64_t now, std::int64_t interval) noexcept
{
	QUEEN_ASSERT(more <= gate.waiting - gate.due);
	gate.due += more;
	return gate_tick(gate, now, interval);
}

std::uint32_t
gate_answer(Gate &gate, std::int64_t now) noexcept
{
	QUEEN_ASSERT(gate.woken > 0);
	gate.woken--;
	return gate.woken == 0 ? wake_due(gate, now) : 0;
}

std::uint32_t
gate_tick(Gate &gate, std::int64_t now, std::int64_t interval) noexcept
{
	return gate.woken == 0 || now - gate.last_wake >= interval ? wake_due(gate, now) : 0;
}

std::int64_t
gate_tick_at(const Gate &gate, std::int64_t interval) noexcept
{
	return gate.due > 0 ? gate.last_wake + interval : INT64_MAX;
}

} // namespace queen::core
