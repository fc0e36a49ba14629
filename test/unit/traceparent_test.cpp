/*
 * traceparent_test.cpp: what is sent on of a request's trace context.
 */
// tier: more
#include "core/traceparent.h"

#include <string>

#include "gtest/gtest.h"

using namespace queen;

namespace
{

const std::string ids = "-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-";
const std::string good = "00" + ids + "01";

std::string
parent(std::string value)
{
	return value.substr(0, core::normalize_traceparent(value));
}

std::string
state(std::string value)
{
	return value.substr(0, core::normalize_tracestate(value));
}

/* count members of that many bytes each */
std::string
members(int count, std::size_t bytes)
{
	std::string list;

	for (int i = 0; i < count; i++)
		list += (i > 0 ? ",k" : "k") + std::to_string(10 + i) + "=" + std::string(bytes - 4, 'v');
	return list;
}

TEST(Traceparent, OneOfTheStandardIsKept)
{
	EXPECT_EQ(parent(good), good);
	EXPECT_EQ(parent("00" + ids + "f9"), "00" + ids + "f9");
	EXPECT_EQ(parent(" \t" + good + "\t "), good);
}

TEST(Traceparent, ALaterVersionLosesWhatIsUnknown)
{
	EXPECT_EQ(parent("cc" + ids + "01"), good);
	EXPECT_EQ(parent("01" + ids + "09-what-the-future-will-be-like"), good);
	EXPECT_EQ(parent(" 01" + ids + "fe-"), "00" + ids + "02");
	EXPECT_EQ(parent("01" + ids + "01.more"), "");
}

TEST(Traceparent, EachOtherByteThatIsNoDigitIsInvalid)
{
	for (std::size_t i = 0; i < good.size(); i++)
		for (const char c : {'g', 'A', '"', ' ', '\0', '\xff', good[i] == '-' ? '0' : '-'})
		{
			std::string bad = good;

			bad[i] = c;
			EXPECT_EQ(parent(bad), "") << bad;
		}
}

TEST(Traceparent, VersionZeroHasNoOtherLength)
{
	for (std::size_t size = 0; size < good.size(); size++)
		EXPECT_EQ(parent(good.substr(0, size)), "");
	EXPECT_EQ(parent(good + "0"), "");
	EXPECT_EQ(parent(good + "-01"), "");
}

TEST(Traceparent, WhatStandsForNoneIsInvalid)
{
	EXPECT_EQ(parent("ff" + good.substr(2)), "");
	EXPECT_EQ(parent("00-" + std::string(32, '0') + good.substr(35)), "");
	EXPECT_EQ(parent(good.substr(0, 36) + std::string(16, '0') + "-01"), "");
}

TEST(Tracestate, BlanksAndEmptyMembersAreRemoved)
{
	EXPECT_EQ(state("rojo=00f0,t@congo=a b"), "rojo=00f0,t@congo=a b");
	EXPECT_EQ(state(" a=1 ,\t,, b=2\t,"), "a=1,b=2");
	EXPECT_EQ(state(" , "), "");
	EXPECT_EQ(state(""), "");
}

TEST(Tracestate, OneBadMemberDiscardsAll)
{
	for (const char *bad : {"b", "b=", "=2", "b=2=3", "b=2\r\nHost: x", "b=\xc3\xbc"})
		EXPECT_EQ(state(std::string("a=1,") + bad), "") << bad;
}

TEST(Tracestate, LongMembersAreDroppedFirstAndThenTheLast)
{
	EXPECT_EQ(state(members(33, 5)), members(32, 5));
	EXPECT_EQ(state(members(3, 170)), members(3, 170)); /* 512 bytes */
	EXPECT_EQ(state(members(1, 200) + "," + members(4, 100)), members(4, 100));
	EXPECT_EQ(state(members(6, 100) + ",a=1"), members(5, 100));
}

} // namespace
