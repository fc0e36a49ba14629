/*
 * error_cause_test.cpp: errors as the usual languages report them, and their causes.
 */
// tier: more
#include "core/error_cause.h"

#include <random>
#include <string>

#include "gtest/gtest.h"

using namespace queen;

namespace
{

std::string
cause(const std::string &error)
{
	const core::ErrorCause found = core::error_cause(error);

	return {found.data, found.size};
}

using Examples = std::initializer_list<std::pair<const char *, const char *>>;

void
expect_causes(Examples examples)
{
	for (auto [error, expected] : examples)
	{
		EXPECT_EQ(cause(error), expected);
		EXPECT_EQ(cause(expected), expected);
	}
}

TEST(ErrorCause, RemovesWhatVaries)
{
	expect_causes({
		{"order 4711 not found", "order ? not found"},
		{"balance is -12.50, limit 1,000", "balance is ?, limit ?"},
		{"ids [1, 2, 3] are locked", "ids [?] are locked"},
		{"no user 0192f3a4-7b1c-7def-8abc-1234567890ab", "no user ?"},
		{"no user deadbeef-abcd-4def-abcd-abcdefabcdef.", "no user ?."},
		{"No such charge: ch_3MqLiJ2eZvKYlo2C", "No such charge: ch_?"},
		{"expired at 2026-12-26T11:12:03.123Z", "expired at ?"},
		{"expired at Sat, 26 Dec 2026 11:12:03 +0000 (UTC)", "expired at ? (UTC)"},
		{"mailbox of ann.lee+shop@example.com is full.", "mailbox of ? is full."},
		{"GET https://example.com/a?b=c: timeout after 30s", "GET ?: timeout after ?"},
		{"no route to [2001:db8::abcd:1]:443", "no route to [?]:?"},
		{"can't parse 'it''s' or \"a \\\" b\" or b'\\x00'", "can't parse '?''?' or \"?\" or b'?'"},
		{"unexpected \"never closed 1", "unexpected \"?"},
		{"\n\n  two\t words \r\nsecond line", "two words"},
		{"Bestellung 17 enthält „Äpfel“", "Bestellung ? enthält „Äpfel“"},
		{" \n\t\n", ""},
	});
}

TEST(ErrorCause, KeepsStatusesAndNames)
{
	expect_causes({
		{"Request failed with status code 503", "Request failed with status code 503"},
		{"HTTP Error 429: Too Many Requests", "HTTP Error 429: Too Many Requests"},
		{"invalid code 48213", "invalid code ?"},
		{"ERROR 11:12:03 failed", "ERROR ? failed"},
		{R"({"code": "card_declined", "charge": "ch_1", "message": "Card 4242 was declined"})",
		 R"({"code": "card_declined", "charge": "?", "message": "Card ? was declined"})"},
	});
}

TEST(ErrorCause, Python)
{
	expect_causes({
		{"Traceback (most recent call last):\n  File \"/app/jobs.py\", line 12, in run\n    users[name]\n"
		 "    ~~~~~^^^^^^\nKeyError: 'ann'\n\nDuring handling of the above exception, another exception occurred:\n\n"
		 "Traceback (most recent call last):\n  File \"/app/jobs.py\", line 14, in run\n    cur.execute(q)\n"
		 "psycopg2.errors.UniqueViolation: duplicate key value violates unique constraint \"users_email_key\"\n"
		 "DETAIL:  Key (email)=(ann@example.com) already exists.\n\n",
		 "psycopg2.errors.UniqueViolation: duplicate key value violates unique constraint \"users_email_key\""},
		{"  + Exception Group Traceback (most recent call last):\n  |   File \"a.py\", line 3, in <module>\n"
		 "  | ExceptionGroup: tasks failed (1 sub-exception)\n  +-+---------------- 1 ----------------\n"
		 "    | Traceback (most recent call last):\n    |   File \"a.py\", line 1, in f\n"
		 "    | ZeroDivisionError: division by zero\n    +------------------------------------\n",
		 "ZeroDivisionError: division by zero"},
		{"AttributeError: 'NoneType' object has no attribute 'email'",
		 "AttributeError: '?' object has no attribute 'email'"},
		{"HTTPSConnectionPool(host='api.example.com', port=443): Max retries exceeded with url: /v1/orders/4711 (Caused "
		 "by ConnectTimeoutError(<urllib3.connection.HTTPSConnection object at 0x7f3a2c1b>, 'timed out'))",
		 "HTTPSConnectionPool(host='?', port=?): Max retries exceeded with url: /?/orders/? (Caused "
		 "by ConnectTimeoutError(<urllib3.connection.HTTPSConnection object at ?>, 'timed out'))"},
	});
}

TEST(ErrorCause, ReducesAQuotedMessage)
{
	expect_causes({
		{"ConnectionError('smtp down')", "ConnectionError('smtp down')"},
		{"requests.Timeout('no answer after 30 s')", "requests.Timeout('no answer after ? s')"},
		{"OSError(111, 'Connection refused')", "OSError(?, 'Connection refused')"},
		{R"x(ValueError("invalid literal: 'abc'"))x", R"x(ValueError("invalid literal: '?'"))x"},
		{"KeyError: 'iban'", "KeyError: 'iban'"},
		{R"("order 7 is locked")", R"("order ? is locked")"},
		{"KeyError: no user 'ann'", "KeyError: no user '?'"},
		{"lookup('ann')", "lookup('?')"},
		{"NotFound(name='ann')", "NotFound(name='?')"},
	});
}

TEST(ErrorCause, NodeRubyJavaGo)
{
	expect_causes({
		{"TypeError: Cannot read properties of undefined (reading 'id')\n    at run (/app/jobs.js:12:7)\n",
		 "TypeError: Cannot read properties of undefined (reading 'id')"},
		{"Error: connect ECONNREFUSED 10.0.3.7:6379\n    at TCPConnectWrap.afterConnect (node:net:1555:16)",
		 "Error: connect ECONNREFUSED ?"},
		{"app/jobs/mail.rb:7:in `perform': undefined method `email' for #<User:0x000055d0c8> (NoMethodError)\n"
		 "\tfrom lib/worker.rb:20:in `run'",
		 "app/jobs/mail.rb:?:in `perform': undefined method `email' for #<User:?> (NoMethodError)"},
		{"Mysql2::Error: Duplicate entry 'ann' for key 'name'", "Mysql2::Error: Duplicate entry '?' for key '?'"},
		{"java.lang.RuntimeException: job 17 failed\n\tat shop.Job.run(Job.java:40)\n"
		 "Caused by: java.io.IOException: wrapped\n\t... 3 more\n"
		 "Caused by: java.net.SocketTimeoutException: Read timed out after 5000 ms\n\t... 5 more\n",
		 "java.lang.RuntimeException: job ? failed; Caused by: java.net.SocketTimeoutException: Read timed out after ? ms"},
		{"charge order 9: Post \"https://pay.example.com/v1\": dial tcp 10.1.2.3:443: i/o timeout",
		 "charge order ?: Post \"?\": dial tcp ?: i/o timeout"},
		{"panic: runtime error: index out of range [5] with length 3\n\ngoroutine 18 [running]:\nmain.run(0xc000012345)",
		 "panic: runtime error: index out of range [?] with length ?"},
	});
}

TEST(ErrorCause, Postgres)
{
	expect_causes({
		{"ERROR: null value in column \"email\" of relation \"users_2026\" violates not-null constraint (SQLSTATE 23502)",
		 "ERROR: null value in column \"email\" of relation \"users_?\" violates not-null constraint (SQLSTATE 23502)"},
		{"invalid input syntax for type integer: \"abc\"", "invalid input syntax for type integer: \"?\""},
		{"Key (name, city)=(Ann Lee, Rome) already exists.", "Key (name, city)=(?) already exists."},
	});
}

TEST(ErrorCause, ReadsOnlyTheStart)
{
	const std::string frames(core::error_bytes_read, '\n');

	EXPECT_EQ(cause("failed" + frames + "Caused by: x"), "failed");
	EXPECT_EQ(cause(std::string(1000000, 'x')).size(), core::ErrorCause::capacity);
	EXPECT_TRUE(
		cause(std::string(100, 'x') + " " + std::string(1000, 'y') + "\nCaused by: z").ends_with("x; Caused by: z"));
}

TEST(ErrorCause, SurvivesAnyText)
{
	const char *pieces[] = {"'",   "\"",   "`", "\\",	"\n",	 " ",			"-",
							"1",   "abcd", "?", ")=(",	"@",	 ":",			"//",
							"{\"", "in ",  "b", "\xc3", "code ", "Caused by: ", "Traceback (most recent call last):\n"};
	std::mt19937 random(1);

	for (int i = 0; i < 20000; i++)
	{
		std::string error;

		for (auto count = random() % (i % 100 == 0 ? 500 : 12); count > 0; count--)
			error += pieces[random() % std::size(pieces)];

		const std::string found = cause(error);

		ASSERT_LE(found.size(), core::ErrorCause::capacity);
		ASSERT_EQ(found.find('\n'), std::string::npos) << error;
	}
}

} // namespace
