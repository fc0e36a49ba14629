/*
 * text.h: making somebody else's text safe to show.
 */
#ifndef QUEEN_CLI_BASE_TEXT_H
#define QUEEN_CLI_BASE_TEXT_H

#include <charconv>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace queen::cli
{

/* Remove the first character of a text that is not empty. A byte that begins no valid UTF-8 gives invalid_character. */
char32_t take_character(std::string_view &text);
inline constexpr char32_t invalid_character = 0xffffffff;

/* Remove the first byte if it is this one. */
inline bool
take_prefix(std::string_view &text, char prefix)
{
	const bool found = text.starts_with(prefix);

	text.remove_prefix(found);
	return found;
}

/* Without the white space at its ends. */
std::string_view without_blanks(std::string_view text);

/* The parts between the separators, without the empty ones. */
std::vector<std::string> words_in(std::string_view text, std::string_view separators = " \t\r\n");

/* Nothing unless the whole text is a number of this type. */
template <typename Number>
std::optional<Number>
parsed(std::string_view text)
{
	Number number = 0;
	const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);

	return error == std::errc() && end == text.data() + text.size() ? std::optional(number) : std::nullopt;
}

/* Only the letters of ASCII change. */
std::string lower_case(std::string_view text);

/* So many digits at the end of an id stand for it where there is little room. */
inline constexpr std::size_t short_id_digits = 8;

/* Cut a text after the character that reaches so many bytes, and mark the cut. */
std::string abridged(std::string_view text, std::size_t bytes);

/* The line of an error that says what went wrong: the first, or in Python the one after the last traceback. */
std::string_view error_headline(std::string_view error);

/* Would a terminal obey the character, or reorder the line for it? */
bool is_control(char32_t character);

/* Write control characters and invalid bytes as escapes such as \x1b. */
std::string for_terminal(std::string_view text, bool keep_newlines = false);

/* Append a JSON string, with all control characters escaped. Invalid bytes become U+FFFD. */
void append_json_string(std::string &out, std::string_view text);

/* Append the server's output of a jsonb value, escaping the control characters that JSON allows in its strings. */
void append_json_value(std::string &out, std::string_view json);

} // namespace queen::cli

#endif
