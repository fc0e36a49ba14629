/*
 * error_class_test.cpp: the classes of errors quote no message.
 */
// tier: quick
#include "core/error_class.h"

#include <string>

#include "gtest/gtest.h"

using queen::core::error_class;

TEST(ErrorClass, IsWhatTheProgramHasChosen)
{
	EXPECT_EQ(error_class("LookupError: no patient Ann"), "LookupError");
	EXPECT_EQ(error_class("KeyError('Ann')"), "KeyError");
	EXPECT_EQ(error_class("TimeoutError"), "TimeoutError");
	EXPECT_EQ(error_class("ActiveRecord::RecordNotFound: no Ann"), "ActiveRecord::RecordNotFound");
	EXPECT_EQ(error_class("Traceback (most recent call last):\n  File \"a.py\", line 1\nshop.Declined: Ann"),
			  "shop.Declined");
	EXPECT_EQ(error_class("Declined: Ann\n    at pay (shop.js:1:1)"), "Declined");
	EXPECT_EQ(error_class("no patient Ann\nSQLSTATE: P0001\nDETAIL: Ann"), "SQLSTATE: P0001");
	EXPECT_EQ(error_class("HTTP status 503: Ann"), "HTTP status 503");
	EXPECT_EQ(error_class("exit status 1: Ann"), "exit status 1");
}

TEST(ErrorClass, IsEmptyInDoubt)
{
	for (const char *error :
		 {"", ":", "Smithers", "Smithers: unknown", "ann.smithers: unknown", "ann@clinic.example", "Ann Error: unknown",
		  "exit status 4111111111111111", "x\nSQLSTATE: SMITHERS", "Ann is unknown\n    at pay (shop.js:1:1)"})
		EXPECT_EQ(error_class(error), "") << error;
	EXPECT_EQ(error_class(std::string(100, 'a') + "Error"), "");
}
