/*
 * handler_turns_test.cpp: the share of the background processes that handlers get.
 */
// tier: more
#include "core/handler_turns.h"

#include <vector>

#include <gtest/gtest.h>

namespace queen::test
{
namespace
{

using namespace core;
using enum Activity;
using enum HandlerNeed;

constexpr Micros now = 10'000'000;
constexpr int stock_room = 3;

HandlerMove
next_move(const std::vector<HandlerProcess> &processes, HandlerNeed need, std::size_t due_keepers = 0,
		  int room = stock_room)
{
	std::vector<TurnDatabase> databases(due_keepers);

	for (TurnDatabase &database : databases)
		database[WorkerKind::keeper].waiting_since = now;
	return handler_turns_next(processes, need, databases, room, -1, now);
}

TEST(HandlerTurns, LeaveAThirdWhateverTheSetting)
{
	for (int room = 1; room < 100; room++)
		EXPECT_GE(3 * (room - handler_turns_limit(room, 1000)), room);
	EXPECT_EQ(handler_turns_limit(30, 4), 4);
	EXPECT_FALSE(next_move({}, first, 0, 1).starts);
}

TEST(HandlerTurns, BorrowOnlyWhatCleanUpDoesNotNeed)
{
	EXPECT_TRUE(next_move({{busy, now, false}}, further, 1).starts);
	EXPECT_FALSE(next_move({{busy, now, false}}, first, 2).starts);
	EXPECT_EQ(next_move({{busy, 0, false}, {busy, 1, false}}, none, 1).stops, -1);
	EXPECT_EQ(next_move({{busy, 0, false}, {busy, 1, false}}, none, 2).stops, 0);
}

TEST(HandlerTurns, KeepTheirHalfOnACrowdedServerUnlessTheyRest)
{
	EXPECT_TRUE(next_move({}, first, 100).starts);
	EXPECT_EQ(next_move({{busy, 0, false}}, none, 100).stops, -1);
	EXPECT_EQ(next_move({{resting, 0, false}}, none, 100).stops, 0);
}

TEST(HandlerTurns, OnlyAFirstProcessEndsAnothersTurn)
{
	EXPECT_EQ(next_move({{busy, 0, false}, {busy, 0, false}}, further).stops, -1);
	EXPECT_EQ(next_move({{busy, now, false}, {busy, now, false}}, first).stops, -1);
	EXPECT_EQ(next_move({{busy, 0, false}, {resting, now, false}}, first).stops, 1);
	EXPECT_EQ(next_move({{busy, 0, false}, {busy, 2, true}, {busy, 1, true}}, first, 0, 5).stops, 2);
}

TEST(HandlerTurns, ALongCallIsNotWaitedFor)
{
	EXPECT_EQ(next_move({{leaving, now, false}, {busy, 0, false}}, first).stops, -1);
	EXPECT_EQ(next_move({{leaving, 0, false}, {busy, 0, false}}, first).stops, 1);
}

} // namespace
} // namespace queen::test
