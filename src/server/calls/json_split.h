/*
 * json_split.h: splitting JSON text into its values, without checking or converting them. Never raises; takes no locks.
 */
#ifndef QUEEN_SERVER_CALLS_JSON_SPLIT_H
#define QUEEN_SERVER_CALLS_JSON_SPLIT_H

#include <algorithm>
#include <string_view>

namespace queen
{

inline bool
json_is_space(char c)
{
	return c == ' ' || c == '\t' || c == '\r' || c == '\n';
}

inline void
json_skip_space(std::string_view *rest)
{
	while (!rest->empty() && json_is_space(rest->front()))
		rest->remove_prefix(1);
}

/* Take this bracket or separator if it comes next. */
inline bool
json_take(std::string_view *rest, char wanted)
{
	json_skip_space(rest);
	if (!rest->starts_with(wanted))
		return false;
	rest->remove_prefix(1);
	return true;
}

/* The position of the quote that closes the one at the given position, or else of the text's last byte. */
inline size_t
json_closing_quote(std::string_view json, size_t at)
{
	do
		at = json.find('"', at + 1);
	while (at != std::string_view::npos && (at - json.find_last_not_of('\\', at - 1)) % 2 == 0);
	return std::min(at, json.size() - 1);
}

/* Take what precedes the next separator outside of strings and brackets. */
inline std::string_view
json_take_value(std::string_view *rest)
{
	json_skip_space(rest);

	const std::string_view json = *rest;
	size_t at = 0;

	for (int depth = 0; at < json.size(); at++)
		if (const char c = json[at]; c == '"')
			at = json_closing_quote(json, at);
		else if (depth == 0 && (c == ',' || c == ':' || c == '}' || c == ']' || json_is_space(c)))
			break;
		else
			depth += (c == '{' || c == '[') - (c == '}' || c == ']');
	rest->remove_prefix(at);
	return {json.data(), at};
}

} // namespace queen

#endif
