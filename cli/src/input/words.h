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

inline constexpr std::string_view white_space = " \t\r\n\f\v";
inline constexpr std::string_view digits = "0123456789";
inline constexpr std::string_view byte_order_mark = "\xef\xbb\xbf";

inline bool
is_one_of(int byte, std::string_view bytes)
{
	return byte >= 0 && bytes.find(static_cast<char>(byte)) != std::string_view::npos;
}

/* Is the word in this list, whose words are separated by spaces? */
bool is_among(std::string_view word, std::string_view words);

bool is_ascii(std::string_view text);

/* At least one, and nothing else. */
bool is_all_digits(std::string_view text);

bool is_blank(std::string_view text);

std::string_view trimmed(std::string_view text);

/* 7 and 7.0 are one customer, although pandas writes the second as soon as one value is missing. */
std::string_view without_empty_fraction(std::string_view number);

/* The same for a cell or a word, which need not be a number, and where 7.000 may be seven thousand. */
std::string_view as_key(std::string_view text);

/* Of ASCII letters only. */
std::string in_lower_case(std::string_view text);

/* 0 unless the text is a number from 1 to 999999. */
size_t ordinal_of(std::string_view text);

/* The beginning of the first line. */
std::string excerpt(std::string_view text, size_t most = 40);

/* "a, b and 3 more" */
std::string listed(const std::vector<std::string> &names, size_t most = 20);

} // namespace queen::cli

#endif
