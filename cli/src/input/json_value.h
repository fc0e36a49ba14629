/*
 * json_value.h: checking one JSON value and taking fields from it. No number is ever converted.
 */
#ifndef QUEEN_CLI_INPUT_JSON_VALUE_H
#define QUEEN_CLI_INPUT_JSON_VALUE_H

#include "input/messages.h"

namespace queen::cli
{

inline constexpr int deepest_json = 1000;

bool is_utf8(std::string_view text);

/* If path is "name" or begins with "name.", what follows. Names may have dots themselves. */
std::optional<std::string_view> path_below(std::string_view path, std::string_view name);

class JsonChecker
{
  public:
	/* Adds the names in the first messages to those of the reading. */
	explicit JsonChecker(Reading &reading);
	~JsonChecker();

	/* Returns what is wrong with the content, or else sets the values. New content lasts until the next call. */
	std::optional<Error> check(Message &message);

	/* The text of a JSON string, or the string as it is written if that is invalid. */
	std::string text_of(std::string_view string);

  private:
	struct Walk;

	std::unique_ptr<Walk> walk_;
};

} // namespace queen::cli

#endif
