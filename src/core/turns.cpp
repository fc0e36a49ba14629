/*
 * turns.cpp: which background process starts or stops next. See turns.h.
 *
 * noexcept, no heap, no lock.
 */
#include "core/turns.h"

#include <algorithm>
#include <tuple>

namespace queen::core
{

namespace
{

using enum WorkerKind;

/* How long a busy process may go on while others wait. One keeper gets longer, so that a large database finishes a round. */
constexpr Micros pulse_turn = 100'000;
constexpr Micros keeper_turn = 5'000'000;
constexpr Micros long_turn = 60'000'000;

/* Timers that have waited so long displace a keeper, and slow work that has waited so long goes before a mere guess. */
constexpr Micros pulse_patience = 250'000;
constexpr Micros slow_patience = 1'000'000;

/* A process that takes longer to leave is not waited for. */
constexpr Micros exit_time = 100'000;

constexpr Micros crowded_time = 5'000'000;
constexpr Micros poll_interval = 50'000;
constexpr Micros watch_interval = 500'000;

/* A large budget must not make hundreds of processes start at once. */
constexpr int max_searching = 4;

/* The worker with the least rank among those that were offered. */
struct Choice
{
	const TurnDatabase *database = nullptr;
	WorkerKind kind = keeper;
	std::tuple<int, Micros> rank;

	void
	offer(const TurnDatabase &of, WorkerKind which, int order, Micros time) noexcept
	{
		if (database == nullptr || std::tuple(order, time) < rank)
			*this = {&of, which, {order, time}};
	}

	explicit operator bool() const noexcept
	{
		return database != nullptr;
	}

	const TurnWorker &
	worker() const noexcept
	{
		return (*database)[kind];
	}
};

struct Census
{
	int taken;
	int staying;
	int coming_free;
	int searching; /* processes that look for the extension */
	int used;	   /* databases */
	int at_work[kinds_of_database];
	int busy_keepers;
	Choice oldest_keeper; /* of the busy ones */
	Choice unneeded;
	Micros again = never;
};

void
count_process(Census *census, const TurnDatabase &database, WorkerKind kind, Micros now) noexcept
{
	const TurnWorker &worker = database[kind];

	census->taken++;
	census->searching += !database.is_known;
	if (worker.activity == Activity::leaving)
	{
		census->coming_free += now - worker.since < exit_time;
		return;
	}
	census->staying++;
	census->at_work[(int) kind]++;
	if (kind == keeper && worker.activity == Activity::busy)
	{
		census->busy_keepers++;
		census->oldest_keeper.offer(database, kind, 0, worker.since);
	}
	if (worker.activity == Activity::resting && (kind == compactor || database.used_until <= now))
		census->unneeded.offer(database, kind, 0, 0);
	/* nothing reports that a process has come to rest again, or that a keeper has become too slow to stand in */
	census->again =
		std::min(census->again, database.used_until > now && database[pulse].is_at_work() ? database.used_until
																						  : now + watch_interval);
}

Census
take_census(std::span<const TurnDatabase> databases, int exiting, Micros now) noexcept
{
	Census census = {};

	census.taken = census.coming_free = exiting;
	for (const TurnDatabase &database : databases)
	{
		census.used += database.is_known && database.used_until > now;
		for (WorkerKind kind : {keeper, pulse, compactor})
			if (database[kind].has_process())
				count_process(&census, database, kind, now);
	}
	return census;
}

bool
keeper_can_stand_in(const TurnDatabase &database) noexcept
{
	return database[keeper].is_at_work() && !database.keeper_is_slow;
}

bool
is_waiting(const TurnDatabase &database, WorkerKind kind) noexcept
{
	return database[kind].activity == Activity::absent && database[kind].waiting_since != never &&
		   (kind != pulse || !keeper_can_stand_in(database));
}

struct Needs
{
	Choice first;
	int count;
	bool keeper_is_held_back;
};

Needs
find_needs(std::span<const TurnDatabase> databases, const Census &census, int room, Micros now,
		   const TurnHistory &history) noexcept
{
	/* slow work leaves a process to the timers */
	const int compactors = census.at_work[(int) compactor];
	const bool slow_may_start = census.busy_keepers < std::max(room - compactors - 1, 1);
	Needs needs = {};
	Choice slow;

	for (const TurnDatabase &database : databases)
	{
		if (!database.is_known && database.is_guess && census.searching >= max_searching)
			continue;
		if (is_waiting(database, pulse))
		{
			needs.first.offer(database, pulse, database.is_guess, database[pulse].waiting_since);
			needs.count++;
		}
		if (is_waiting(database, keeper))
			slow.offer(database, keeper, 0, database[keeper].waiting_since);
		if (is_waiting(database, compactor) && compactors == 0)
			slow.offer(database, compactor, 0, database[compactor].waiting_since);
	}
	needs.keeper_is_held_back = slow && !slow_may_start;
	if (!slow || !slow_may_start)
		return needs;
	needs.count += !is_waiting(*slow.database, pulse);
	if (!needs.first ||
		(history.last_started == pulse &&
		 now - slow.worker().waiting_since >= (needs.first.database->is_guess ? slow_patience : keeper_turn)))
		needs.first = slow;
	/* one process can do both */
	else if (needs.count <= room && is_waiting(*needs.first.database, keeper))
		needs.first.kind = keeper;
	return needs;
}

/* How much it hurts to stop a process. */
enum Loss : int
{
	loss_of_spare_pulse,
	loss_of_resting_pulse,
	loss_of_resting_keeper,
	loss_of_busy_pulse,
	loss_of_slow_work,
	loss_too_great,
};

Loss
loss_of(const TurnDatabase &database, WorkerKind kind, const Choice &need, const Census &census, Micros now) noexcept
{
	const TurnWorker &worker = database[kind];
	const bool is_resting = worker.activity == Activity::resting;

	if (kind == pulse && (keeper_can_stand_in(database) || (is_resting && need.database == &database)))
		return loss_of_spare_pulse;
	if (!need)
		return loss_too_great;
	if (kind == pulse)
		return is_resting						  ? loss_of_resting_pulse
			   : now - worker.since >= pulse_turn ? loss_of_busy_pulse
												  : loss_too_great;

	const bool is_urgent = need.kind == pulse && now - need.worker().waiting_since >= pulse_patience;
	const bool has_pulses = census.at_work[(int) pulse] > 0;

	/* a keeper is costly to start again, so others first share a slot that is changing hands already */
	if (is_resting)
		return is_urgent || (need.kind == pulse ? !has_pulses
												: census.busy_keepers == 0 ||
													  now - census.oldest_keeper.worker().since >= slow_patience)
				   ? loss_of_resting_keeper
				   : loss_too_great;
	if (kind == keeper && database.keeper_is_blocked && need.database != &database)
		return loss_of_slow_work;
	if (kind == compactor && census.staying > 1)
		return loss_too_great;
	return (is_urgent && !has_pulses && census.coming_free == 0 && now - worker.since >= 2 * pulse_patience) ||
				   (kind == compactor && now - worker.since >= long_turn)
			   ? loss_of_slow_work
			   : loss_too_great;
}

/* Among equals, the database that was used least recently gives way, or the slow work that began last. */
Choice
find_victim(std::span<const TurnDatabase> databases, const Choice &need, Loss most, const Census &census,
			Micros now) noexcept
{
	Choice victim;

	for (const TurnDatabase &database : databases)
		for (WorkerKind kind : {keeper, pulse, compactor})
		{
			if (!database[kind].is_at_work())
				continue;

			const Loss loss = loss_of(database, kind, need, census, now);

			if (loss <= most)
				victim.offer(database, kind, loss,
							 loss == loss_of_slow_work ? -database[kind].since : database.used_until);
		}
	return victim;
}

Choice
find_keeper_past_turn(std::span<const TurnDatabase> databases, const Census &census, Micros now) noexcept
{
	Choice victim;

	for (const TurnDatabase &database : databases)
		if (database[keeper].activity == Activity::busy &&
			(database.keeper_is_blocked ||
			 now - database[keeper].since >= (&database == census.oldest_keeper.database ? long_turn : keeper_turn)))
			victim.offer(database, keeper, 0, database[keeper].since);
	return victim;
}

/* A database in use gets its processes ahead of need, if it is likely to keep them. */
Choice
find_wish(std::span<const TurnDatabase> databases, const Census &census, int room, Micros now,
		  const TurnHistory &history) noexcept
{
	Choice wish;

	if (census.used + census.at_work[(int) compactor] > room)
		return wish;
	for (const TurnDatabase &database : databases)
	{
		if (!database.is_known || database.used_until <= now)
			continue;
		if (database[keeper].activity == Activity::absent)
			wish.offer(database, keeper, 0, -database.used_until);
		else if (database[pulse].activity == Activity::absent && now >= history.crowded_until)
			wish.offer(database, pulse, 1, -database.used_until);
	}
	return wish;
}

} // namespace

TurnMove
turns_next(std::span<const TurnDatabase> databases, int room, int exiting, Micros now, TurnHistory *history) noexcept
{
	const Census census = take_census(databases, exiting, now);
	const Needs needs = find_needs(databases, census, room, now, *history);
	const bool any_waits = needs.first || needs.keeper_is_held_back;
	const Choice next = any_waits ? needs.first : find_wish(databases, census, room, now, *history);
	const auto index_of = [&](const Choice &choice) { return (std::uint32_t)(choice.database - databases.data()); };
	Choice victim;

	if (census.unneeded && (census.staying > 1 || census.unneeded.kind == compactor || now >= history->holds_until))
		return {TurnMove::stop, index_of(census.unneeded), census.unneeded.kind, now};
	if (next && census.taken < room)
	{
		history->last_started = next.kind;
		return {TurnMove::start, index_of(next), next.kind, now};
	}
	if (census.staying > room)
		victim = find_victim(databases, {}, loss_too_great, census, now);
	else if (needs.count > census.coming_free || (next && next.kind == keeper && census.coming_free == 0))
		victim = find_victim(databases, needs.first, loss_of_slow_work, census, now);
	if (!victim && needs.keeper_is_held_back)
		victim = find_keeper_past_turn(databases, census, now);
	if (!victim)
		return {TurnMove::none, 0, launcher, any_waits ? now + poll_interval : census.again};
	history->crowded_until = now + crowded_time;
	return {TurnMove::stop, index_of(victim), victim.kind, now};
}

} // namespace queen::core
