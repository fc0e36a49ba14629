/*
 * error_headlines.h: the lines of an error that are not part of its stack trace.
 *
 * The program in cli/ includes this header, too, so it must need no other file.
 */
#ifndef QUEEN_CORE_ERROR_HEADLINES_H
#define QUEEN_CORE_ERROR_HEADLINES_H

#include <algorithm>
#include <cstddef>
#include <string_view>

namespace queen::core
{

/* "queen work" has chosen the headlines itself, and puts the program's output below this line. */
inline constexpr std::string_view error_output_heading = "--- standard error ---";

struct ErrorHeadlines
{
	std::string_view main;
	std::string_view root; /* Java's last "Caused by", or empty */
};

/* The first line, except in Python, which names the exception after the frames of the last traceback. */
inline ErrorHeadlines
error_headlines(std::string_view error)
{
	constexpr std::size_t none = std::string_view::npos;
	ErrorHeadlines found;
	std::size_t traceback = none; /* the indentation of the one that is being skipped */

	while (!error.empty())
	{
		const std::string_view whole(error.data(), std::min(error.find('\n'), error.size()));
		const std::size_t indent = whole.find_first_not_of(" \t\r|+");

		error.remove_prefix(std::min(whole.size() + 1, error.size()));
		if (whole == error_output_heading && !found.main.empty())
			break;
		if (indent == none)
			continue;

		const std::string_view line(whole.data() + indent, whole.find_last_not_of(" \t\r") + 1 - indent);

		if (found.main.empty() || (traceback != none && indent <= traceback))
		{
			found = {line, {}};
			traceback = none;
		}
		else if (indent == 0 && line.starts_with("Caused by: "))
			found.root = line;
		if (line.ends_with("Traceback (most recent call last):"))
			traceback = indent;
	}
	return found;
}

} // namespace queen::core

#endif
