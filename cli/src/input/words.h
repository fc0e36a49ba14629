/*
 * words.h: what the readers of files share for looking at text, and for quoting it in their messages.
 */
#ifndef QUEEN_CLI_INPUT_WORDS_H
#define QUEEN_CLI_INPUT_WORDS_H

#include <string>
#include <string_view>
#include <vector>

namespace queen::cli
{

inline constexpr std::string_view white_space = " \t\r\n";
inline constexpr std::string_view digits = "0123456789";
inline constexpr std::string_view byte_order_mark = "\xef\xbb\xbf";

inline bool
is_one_of(int byte, std::string_view bytes)
{
	return byte >= 0 && bytes.find(static_cast<char>(byte)) != std::string_view::npos;
}

/* Is the word in this list, whose words are separated by spaces? */
bool is_among(std::string_view word, std::string_view words);

bool has_digit(std::string_view text);
bool is_blank(std::string_view text);
bool is_utf8(std::string_view text);

/* Is it UTF-8 without a zero byte? */
bool is_text(std::string_view text);

/* 7 and 7.0 are one customer, although pandas writes the second as soon as one value is missing. */
std::string_view without_empty_fraction(std::string_view number);

/* Joined files have a byte order mark each. */
std::string_view without_mark(std::string_view line);

/* 0 unless the text is a number from 1 to 999999. */
size_t ordinal_of(std::string_view text);

/* The beginning of the first line. */
std::string excerpt(std::string_view text, size_t most = 40);

/* The part of a line around that place. */
std::string excerpt_at(std::string_view text, size_t at);

/* "a, b and 3 more" */
std::string listed(const std::vector<std::string> &names, size_t most = 20);

} // namespace queen::cli

#endif
