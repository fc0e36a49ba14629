/*
 * envelope.h: is a JSON object with arrays in it one message, like an order, or an envelope, like the answer of an API?
 */
#ifndef QUEEN_CLI_INPUT_ENVELOPE_H
#define QUEEN_CLI_INPUT_ENVELOPE_H

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace queen::cli
{

/* The paths in an object. */
struct Survey
{
	struct Array
	{
		std::string path;
		std::int64_t objects = 0;
	};

	static constexpr size_t most_others = 1000;

	std::vector<Array> arrays; /* that are empty or have objects */
	std::vector<std::string> others;
	bool reports_failure = false;
	bool is_whole = true;
};

/* The path to the messages; empty if the object is the message; nothing if only the user can tell. */
std::optional<std::string> root_of(const Survey &survey);

/* Such as "next_page" or "status". */
bool is_envelope_member(std::string_view name);

/* Does this member say that the request has failed, or was answered only in part? The value is JSON. */
bool means_failure(std::string_view path, std::string_view value);

} // namespace queen::cli

#endif
