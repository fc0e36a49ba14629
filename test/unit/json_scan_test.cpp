/*
 * json_scan_test.cpp: which JSON is plain. The regression test json_text compares the scan with the server's parser.
 */
// tier: more
#include "core/json_scan.h"

#include <string>
#include <vector>

#include "gtest/gtest.h"

using namespace queen;

namespace
{

/* Without a terminator, so that a sanitizer sees a read past the end. */
std::vector<std::uint8_t>
bytes(const std::string &json)
{
	return {json.begin(), json.end()};
}

bool
is_plain(const std::string &json)
{
	return core::json_scan(bytes(json)).is_plain;
}

std::string
rewritten(const std::string &json, std::size_t (*rewrite)(core::ByteView, std::uint8_t *))
{
	std::vector<std::uint8_t> copy(json.size());

	copy.resize(rewrite(bytes(json), copy.data()));
	return {copy.begin(), copy.end()};
}

} // namespace

TEST(JsonScan, RefusesEveryTruncation)
{
	const std::string json =
		R"({"a\u00e9" : [true, false, null, -1.5e+10, "\ud83d\ude00\\", {}, []], "a longer name": 0})";

	EXPECT_TRUE(is_plain(json));
	for (std::size_t length = 0; length < json.size(); length++)
		EXPECT_FALSE(is_plain(json.substr(0, length))) << length;
}

TEST(JsonScan, JudgesEachByteAtEachPlaceOfAString)
{
	for (const char filler : {' ', '#', ']', '\xff'})
		for (std::size_t place = 1; place <= 20; place++)
			for (int c = 0; c < 256; c++)
			{
				std::string json(22, filler);

				json.front() = json.back() = '"';
				json[place] = static_cast<char>(c);
				ASSERT_EQ(is_plain(json), c >= ' ' && c != '"' && c != '\\') << c << " at " << place;
			}
}

TEST(JsonScan, TellsNamesApartByAnyByteButNotBySpelling)
{
	for (std::size_t length = 1; length < 40; length++)
		for (std::size_t place = 0; place < length; place++)
			for (const std::string letter : {"a", "\\u0061", "b"})
			{
				std::string json = "{\"";

				json.append(length, 'a').append("\":0,\"").append(place, 'a').append(letter);
				json.append(length - place - 1, 'a').append("\":0}");
				ASSERT_EQ(is_plain(json), letter == "b") << json;
			}
	EXPECT_FALSE(is_plain("{\"\\ud83d\\ude00\":0,\"\xf0\x9f\x98\x80\":0}"));
	EXPECT_FALSE(is_plain(R"({"\b\f\n\r\t":0,"\u0008\u000C\u000a\u000d\u0009":0})"));
}

TEST(JsonScan, ForgetsOnlyTheNamesOfClosedObjects)
{
	std::string names;

	for (int i = 0; i < 250; i++)
		names.append("\"").append(std::to_string(i)).append("\":0,");

	const std::string start = "{" + names + "\"a\":[{" + names + "\"b\":0},{" + names + "\"b\":0}],\"";

	EXPECT_TRUE(is_plain(start + "b\":0}"));
	for (int i = 0; i < 250; i++)
		EXPECT_FALSE(is_plain(start + std::to_string(i) + "\":0}")) << i;
}

TEST(JsonScan, FindsAndDropsWhiteSpaceOutsideStrings)
{
	const std::string compact = R"({" \" ":["\\",1]})";

	EXPECT_FALSE(core::json_scan(bytes(compact)).has_white_space);
	for (const std::size_t place : {0U, 1U, 7U, 8U, 9U, 13U, 14U, 15U, 16U, 17U})
	{
		const std::string json = compact.substr(0, place) + " \t\r\n" + compact.substr(place);

		EXPECT_TRUE(is_plain(json) && core::json_scan(bytes(json)).has_white_space) << place;
		EXPECT_EQ(rewritten(json, core::json_drop_white_space), compact);
	}
}

TEST(JsonScan, ResolvesOnlyEscapesBeyondAscii)
{
	EXPECT_FALSE(core::json_scan(bytes(R"("\u007f\\u0080")")).has_wide_escape);
	EXPECT_TRUE(core::json_scan(bytes(R"({"\u0080":0})")).has_wide_escape);
	EXPECT_EQ(rewritten(R"("\u0022\\u0080\u0080\u07ff\u0800\uffff\ud800\udc00\udbff\udfff")",
						core::json_resolve_wide_escapes),
			  "\"\\u0022\\\\u0080\xc2\x80\xdf\xbf\xe0\xa0\x80\xef\xbf\xbf\xf0\x90\x80\x80\xf4\x8f\xbf\xbf\"");
}
