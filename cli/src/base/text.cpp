/*
 * text.cpp: making somebody else's text safe to show. See text.h.
 */
#include "base/text.h"

#include <algorithm>
#include <bit>
#include <cassert>
#include <fmt/format.h>

#include "../../../src/core/error_headlines.h"

namespace queen::cli
{

namespace
{

/* Copy text, except that replace(character, bytes) appends for all but printable ASCII, and for quotes if asked. */
template <bool quotes, typename Replace>
void
append_replaced(std::string &out, std::string_view text, Replace replace)
{
	const auto is_plain = [](char byte) {
		return byte >= ' ' && byte <= '~' && !(quotes && (byte == '"' || byte == '\\'));
	};

	while (!text.empty())
	{
		const auto plain = static_cast<size_t>(std::find_if_not(text.begin(), text.end(), is_plain) - text.begin());

		out += text.substr(0, plain);
		text.remove_prefix(plain);
		if (text.empty())
			break;

		const std::string_view before = text;
		const char32_t character = take_character(text);

		replace(character, before.substr(0, before.size() - text.size()));
	}
}

} // namespace

char32_t
take_character(std::string_view &text)
{
	static constexpr char32_t least[] = {0, 0, 0x80, 0x800, 0x10000};

	assert(!text.empty());
	const auto first = static_cast<unsigned char>(text[0]);
	const auto size = static_cast<size_t>(std::countl_one(first));
	char32_t character = first & (0x7fU >> size);
	bool valid = size >= 2 && size <= 4 && size <= text.size();

	for (size_t i = 1; valid && i < size; i++)
	{
		valid = (text[i] & 0xc0) == 0x80;
		character = character << 6 | (text[i] & 0x3f);
	}
	valid = valid && character >= least[size] && character <= 0x10ffff && (character < 0xd800 || character > 0xdfff);
	text.remove_prefix(valid ? size : 1);
	return valid || size == 0 ? character : invalid_character;
}

bool
is_control(char32_t character)
{
	return character < 0x20 || (character >= 0x7f && character < 0xa0) ||
		   (character >= 0x2028 && character <= 0x202e) || (character >= 0x2066 && character <= 0x2069);
}

std::string
for_terminal(std::string_view text, bool keep_newlines)
{
	std::string out;

	append_replaced<false>(out, text, [&](char32_t character, std::string_view bytes) {
		if (character == invalid_character)
			out += fmt::format("\\x{:02x}", static_cast<unsigned char>(bytes[0]));
		else if (!is_control(character) || (keep_newlines && (character == '\n' || character == '\t')))
			out += bytes;
		else if (character == '\n' || character == '\t' || character == '\r')
			out += character == '\n' ? "\\n" : character == '\t' ? "\\t" : "\\r";
		else
			out += fmt::format(fmt::runtime(character < 0x80 ? "\\x{:02x}" : "\\u{:04x}"), unsigned{character});
	});
	return out;
}

void
append_json_string(std::string &out, std::string_view text)
{
	out += '"';
	append_replaced<true>(out, text, [&](char32_t character, std::string_view bytes) {
		if (character == '"' || character == '\\')
			(out += '\\') += bytes;
		else if (character == '\n')
			out += "\\n";
		else if (character == invalid_character || is_control(character))
			out += fmt::format("\\u{:04x}", character == invalid_character ? 0xfffdU : unsigned{character});
		else
			out += bytes;
	});
	out += '"';
}

void
append_json_value(std::string &out, std::string_view json)
{
	append_replaced<false>(out, json, [&](char32_t character, std::string_view bytes) {
		/* below the space, JSON has only white space between its tokens */
		if (character < ' ')
			out += ' ';
		else if (character == invalid_character || is_control(character))
			out += fmt::format("\\u{:04x}", character == invalid_character ? 0xfffdU : unsigned{character});
		else
			out += bytes;
	});
}

std::string_view
without_blanks(std::string_view text)
{
	text.remove_prefix(std::min(text.find_first_not_of(" \t\r\n"), text.size()));
	return text.substr(0, text.find_last_not_of(" \t\r\n") + 1);
}

std::vector<std::string>
words_in(std::string_view text, std::string_view separators)
{
	std::vector<std::string> words;

	for (size_t at = 0; (at = text.find_first_not_of(separators, at)) != text.npos; at += words.back().size())
		words.emplace_back(text.substr(at, text.find_first_of(separators, at) - at));
	return words;
}

std::string
lower_case(std::string_view text)
{
	std::string lower(text);

	std::ranges::transform(lower, lower.begin(), [](unsigned char byte) { return std::tolower(byte); });
	return lower;
}

std::string
abridged(std::string_view text, std::size_t bytes)
{
	std::string_view rest = text;

	while (!rest.empty() && text.size() - rest.size() < bytes)
		take_character(rest);
	return std::string(text.substr(0, text.size() - rest.size())) + (rest.empty() ? "" : "…");
}

std::string_view
error_headline(std::string_view error)
{
	return core::error_headlines(error).main;
}

} // namespace queen::cli
