/*
 * turns_test.cpp: the sharing of background processes, on a simulated server.
 */
// tier: more
#include "core/turns.h"

#include <algorithm>
#include <array>
#include <vector>

#include <gtest/gtest.h>

namespace queen::test
{
namespace
{

using namespace core;
using enum WorkerKind;

constexpr Micros tick = 10'000;
constexpr Micros second = 1'000'000;

/* Work that falls due periodically. A process that is stopped before it has finished starts it over. */
struct Work
{
	Micros due = never;
	Micros period = never / 2;
	Micros length = 2 * tick;
	Micros longest_wait = 0;
	int starts = 0;
	int finished = 0;
};

struct Server
{
	Server(std::size_t count, int processes) : databases(count), all_work(count), room(processes)
	{
	}

	Work &
	work(std::size_t database, WorkerKind kind)
	{
		return all_work[database][static_cast<std::size_t>(kind)];
	}

	void
	make_busy(std::size_t database)
	{
		databases[database].used_until = never;
		work(database, pulse) = {0, second};
		work(database, keeper) = {0, 15 * second, 4 * tick};
	}

	void
	advance(std::size_t database, WorkerKind kind)
	{
		TurnWorker &worker = databases[database][kind];
		Work &of = work(database, kind);
		const bool is_covered = kind == pulse && !worker.has_process() && databases[database][keeper].is_at_work();
		const bool is_done = worker.activity == Activity::busy && now - worker.since >= of.length;

		if (of.due <= now && (is_covered || is_done))
		{
			of.due = (now / of.period + 1) * of.period;
			of.finished++;
		}
		if (worker.activity == Activity::leaving)
			worker = {};
		else if (is_done)
			worker = {Activity::resting};
		else if (worker.activity == Activity::resting && of.due <= now)
			worker = {Activity::busy, now};
		worker.waiting_since = worker.has_process() || of.due > now ? never : std::min(worker.waiting_since, now);
		of.longest_wait = std::max(of.longest_wait, now - worker.waiting_since);
	}

	int
	processes() const
	{
		int count = 0;

		for (const TurnDatabase &database : databases)
			for (const TurnWorker &worker : database.workers)
				count += worker.has_process();
		return count;
	}

	void
	run(Micros time)
	{
		for (const Micros end = now + time; now < end; now += tick)
		{
			for (std::size_t i = 0; i < databases.size(); i++)
				for (WorkerKind kind : {keeper, pulse, compactor})
					advance(i, kind);
			for (TurnMove move; (move = turns_next(databases, room, 0, now, &history)).action != TurnMove::none;)
			{
				const bool starts = move.action == TurnMove::start;
				TurnWorker &worker = databases[move.database][move.kind];

				ASSERT_TRUE(starts ? worker.activity == Activity::absent && processes() < room : worker.is_at_work());
				worker = {starts ? Activity::busy : Activity::leaving, now};
				work(move.database, move.kind).starts += starts;
			}
		}
	}

	std::vector<TurnDatabase> databases;
	std::vector<std::array<Work, kinds_of_database>> all_work;
	int room;
	Micros now = 0;
	TurnHistory history;
};

TEST(Turns, IdleDatabasesAreVisitedAndLeft)
{
	Server server(200, 3);

	for (std::size_t i = 0; i < 200; i++)
		server.work(i, keeper).due = 0;
	server.run(5 * second);
	for (std::size_t i = 0; i < 200; i++)
		EXPECT_EQ(server.work(i, keeper).finished, 1);
	EXPECT_EQ(server.processes(), 0);
}

TEST(Turns, AHeldSlotPassesFromOneIdleDatabaseToTheNext)
{
	Server server(2, 1);

	server.history.holds_until = 10 * second;
	server.work(0, keeper).due = 0;
	server.work(1, pulse).due = second;
	server.run(5 * second);
	EXPECT_EQ(server.work(1, pulse).finished, 1);
	EXPECT_EQ(server.processes(), 1);
	server.run(6 * second);
	EXPECT_EQ(server.processes(), 0);
}

TEST(Turns, AsManyBusyDatabasesAsProcessesKeepThem)
{
	for (std::size_t count : {1U, 2U, 3U})
	{
		Server server(count, 3);

		for (std::size_t i = 0; i < count; i++)
			server.make_busy(i);
		server.run(60 * second);
		for (std::size_t i = 0; i < count; i++)
			EXPECT_EQ(server.work(i, keeper).starts, 1) << count;
		EXPECT_EQ(server.processes(), count == 1 ? 2 : 3);
	}
}

TEST(Turns, VisitsDoNotDisplaceTheKeeperOfABusyDatabase)
{
	Server server(50, 3);

	server.make_busy(0);
	for (std::size_t i = 1; i < 50; i++)
		server.work(i, keeper).due = second;
	server.run(10 * second);
	EXPECT_EQ(server.work(49, keeper).finished, 1);
	EXPECT_EQ(server.work(0, keeper).starts, 1);
	EXPECT_TRUE(server.databases[0][pulse].is_at_work());
}

TEST(Turns, TwentyBusyDatabasesArePunctual)
{
	for (int room : {1, 2, 3})
	{
		Server server(20, room);

		for (std::size_t i = 0; i < 20; i++)
			server.make_busy(i);
		server.run(40 * second);
		for (std::size_t i = 0; i < 20; i++)
		{
			EXPECT_LE(server.work(i, pulse).longest_wait, 2 * second / room) << room;
			EXPECT_EQ(server.work(i, keeper).finished, 3) << room;
		}
	}
}

TEST(Turns, EndlessWorkStarvesNobody)
{
	for (WorkerKind kind : {keeper, pulse, compactor})
	{
		Server server(6, 3);

		for (std::size_t i = 0; i < 6; i++)
			server.make_busy(i);
		for (std::size_t i = 0; i < 4; i++)
			server.work(i, kind) = {0, second, never};
		server.run(120 * second);
		EXPECT_LE(server.work(5, pulse).longest_wait, second);
		EXPECT_LE(server.work(5, keeper).longest_wait, 30 * second);
	}
}

TEST(Turns, LargeDatabasesFinishTheirRounds)
{
	Server server(8, 3);

	for (std::size_t i = 0; i < 8; i++)
		server.make_busy(i);
	for (std::size_t i = 0; i < 3; i++)
		server.work(i, keeper) = {0, 200 * second, 20 * second};
	server.run(120 * second);
	for (std::size_t i = 0; i < 3; i++)
		EXPECT_EQ(server.work(i, keeper).finished, 1);
}

TEST(Turns, ASmallerBudgetTakesEffect)
{
	Server server(4, 8);

	for (std::size_t i = 0; i < 4; i++)
		server.make_busy(i);
	server.run(second);
	EXPECT_EQ(server.processes(), 8);
	server.room = 2;
	server.run(2 * tick);
	EXPECT_LE(server.processes(), 2);
}

} // namespace
} // namespace queen::test
