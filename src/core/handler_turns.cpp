/*
 * handler_turns.cpp: which process of a handler starts or stops next. See handler_turns.h.
 *
 * noexcept, no heap, no lock.
 */
#include "core/handler_turns.h"

#include <algorithm>
#include <tuple>

namespace queen::core
{

namespace
{

using enum WorkerKind;

/* How long a busy process may go on while another handler waits. A start costs about a twentieth of that. */
constexpr Micros handler_turn = 250'000;

/* A process that takes longer to leave is in a long call, and is not waited for. */
constexpr Micros exit_time = 100'000;

constexpr Micros poll_interval = 20'000;

/* The processes that timers and clean-up could use now. A keeper can stand in for its pulse. */
int
count_own_needs(std::span<const TurnDatabase> databases) noexcept
{
	int needs = 0;

	for (const TurnDatabase &database : databases)
		for (WorkerKind kind : {keeper, pulse, compactor})
			if (kind != pulse || !database[keeper].is_at_work() || database.keeper_is_slow)
				needs += database[kind].activity == Activity::busy || database[kind].waiting_since != never;
	return needs;
}

/* A resting process goes first, then one whose handler has another, then the oldest. */
int
find_victim(std::span<const HandlerProcess> processes, bool may_be_busy, Micros now) noexcept
{
	const auto rank = [](const HandlerProcess &process) {
		return std::tuple(process.activity != Activity::resting, !process.has_sibling, process.since);
	};
	const HandlerProcess *victim = nullptr;

	for (const HandlerProcess &process : processes)
	{
		if (process.activity == Activity::leaving && now - process.since < exit_time)
			return -1;

		const bool has_had_turn = process.activity == Activity::busy && now - process.since >= handler_turn;

		if ((process.activity == Activity::resting || (may_be_busy && has_had_turn)) &&
			(victim == nullptr || rank(process) < rank(*victim)))
			victim = &process;
	}
	return victim == nullptr ? -1 : (int) (victim - processes.data());
}

} // namespace

int
handler_turns_limit(int room, int setting) noexcept
{
	/* a call cannot be made to give way, so a third is never lent */
	const int most = room * 2 / 3;

	return setting < 0 ? most : std::min(setting, most);
}

HandlerMove
handler_turns_next(std::span<const HandlerProcess> processes, HandlerNeed need, std::span<const TurnDatabase> databases,
				   int room, int setting, Micros now) noexcept
{
	const int count = (int) processes.size();

	if (count == 0 && need == HandlerNeed::none)
		return {false, -1, never};

	const int unneeded = room - count_own_needs(databases);
	const int share = std::min(std::max(room / 2, unneeded), handler_turns_limit(room, setting));

	if (need != HandlerNeed::none && count < share)
		return {true, -1, now + poll_interval};
	if (count == 0 || (need == HandlerNeed::none && count <= std::min(share, unneeded)))
		return {false, -1, never};
	return {false, find_victim(processes, need == HandlerNeed::first || count > share, now), now + poll_interval};
}

} // namespace queen::core
