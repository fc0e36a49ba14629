/*
 * completions_test.cpp: a cursor's marks, against the true time of each completion.
 */
// tier: more
#include "core/completions.h"

#include <algorithm>
#include <random>
#include <vector>

#include <gtest/gtest.h>

namespace queen::test
{
namespace
{

using namespace core;
using std::int64_t;

constexpr int64_t second = 1'000'000;
constexpr int64_t day = 86'400 * second;

struct MarkedCursor
{
	Completions list = {};
	std::vector<int64_t> times; /* by offset */
	int64_t now = 9000 * day;

	int64_t
	committed() const
	{
		return std::ssize(times) - 1;
	}

	void
	move(int64_t to)
	{
		completions_move(&list, committed(), to, now);
		times.resize(static_cast<size_t>(to + 1), now);
	}

	int64_t
	marked(int64_t age) const
	{
		return completions_by(list, committed(), now - age).offset;
	}

	int64_t
	truly(int64_t age) const
	{
		return std::upper_bound(times.begin(), times.end(), now - age) - times.begin() - 1;
	}
};

int64_t
pick(std::mt19937_64 &random, int64_t end)
{
	return std::uniform_int_distribution<int64_t>(0, end - 1)(random);
}

TEST(Completions, AreAtMostAnEighthLateAtAnyPace)
{
	std::mt19937_64 random(1);

	for (const int64_t retention : {second, 60 * second, day, 30 * day})
		for (const int64_t pace : {1, 5, 8, 15, 100, 1000})
		{
			MarkedCursor cursor;

			completions_set_retention(&cursor.list, retention);
			for (int i = 0; i < 5000; i++)
			{
				cursor.move(cursor.committed() + 1 + pick(random, 20));
				cursor.now += pick(random, 2 * retention / pace);
				ASSERT_LE(cursor.marked(retention), cursor.truly(retention));
				ASSERT_GE(cursor.marked(retention), cursor.truly(retention + retention / 8 + 2000));
			}
			EXPECT_LE(cursor.list.size, 90);
		}
}

TEST(Completions, AreNeverEarlyAcrossSeeksAndChangesOfRetention)
{
	constexpr int64_t retentions[] = {0, second, day, completions_never};
	std::mt19937_64 random(2);
	MarkedCursor cursor;

	for (int i = 0; i < 100'000; i++)
	{
		const int64_t age = int64_t{1} << pick(random, 44);

		if (i % 500 == 0)
			completions_set_retention(&cursor.list, retentions[pick(random, 4)]);
		cursor.move(std::max(cursor.committed() + pick(random, 20) - 6, int64_t{-1}));
		cursor.now += int64_t{1} << pick(random, 38);
		ASSERT_LE(cursor.marked(age), cursor.truly(age));
		ASSERT_EQ(cursor.marked(-1000), cursor.committed());
	}
}

TEST(Completions, ServeARetentionThatIsSetAfterAYear)
{
	MarkedCursor cursor;

	for (int hour = 0; hour < 365 * 24; hour++, cursor.now += day / 24)
		cursor.move(hour);
	for (const int64_t retention : {day, 7 * day, 30 * day})
		EXPECT_GE(cursor.marked(retention), cursor.truly(3 * retention));
}

TEST(Completions, DoNotKeepWhatPrecedesTheFirstMove)
{
	Completions list = {};

	EXPECT_EQ(completions_by(list, 7, 0).offset, 7);
	completions_move(&list, 7, INT64_MAX - 1, day);
	EXPECT_EQ(completions_by(list, INT64_MAX - 1, -3660 * day).offset, 7);
	EXPECT_EQ(completions_by(list, INT64_MAX - 1, 0).next_at, day);
	EXPECT_EQ(completions_by(list, INT64_MAX - 1, day).next_at, completions_never);
}

TEST(Completions, ForgetTheTimesOfAClockThatWasAhead)
{
	Completions list = {};

	completions_move(&list, -1, 1, day);
	completions_move(&list, 1, 2, 400 * day);
	completions_move(&list, 2, 3, 2 * day);
	EXPECT_EQ(completions_by(list, 3, day).offset, 1);
	EXPECT_EQ(completions_by(list, 3, 2 * day).offset, 3);
}

TEST(Completions, RecoverFromAnyBytes)
{
	std::mt19937_64 random(3);

	for (int i = 0; i < 20'000; i++)
	{
		std::vector<std::uint8_t> bytes(random() % 200);
		Completions list = {};

		for (std::uint8_t &byte : bytes)
			byte = random() % 2 == 0 ? 0 : static_cast<std::uint8_t>(random());
		completions_load(&list, bytes);
		ASSERT_LE(completions_by(list, 500, day).offset, 500);
		completions_move(&list, 500, 501, day);
		ASSERT_LE(completions_by(list, 501, day - 1).offset, 500);
		ASSERT_EQ(completions_by(list, 501, day).offset, 501);
	}
}

} // namespace
} // namespace queen::test
