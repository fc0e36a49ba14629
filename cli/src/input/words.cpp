/*
 * words.cpp: looking at text, and quoting it. See words.h.
 */
#include "input/words.h"

#include <simdjson.h>

#include <algorithm>
#include <charconv>

namespace queen::cli
{

bool
is_among(std::string_view word, std::string_view words)
{
	while (!words.empty())
	{
		const std::string_view next = words.substr(0, words.find(' '));

		if (next == word)
			return true;
		words.remove_prefix(std::min(next.size() + 1, words.size()));
	}
	return false;
}

bool
is_utf8(std::string_view text)
{
	return simdjson::validate_utf8(text.data(), text.size());
}

bool
is_text(std::string_view text)
{
	return is_utf8(text) && text.find('\0') == std::string_view::npos;
}

bool
has_digit(std::string_view text)
{
	return std::ranges::any_of(text, [](char byte) { return byte >= '0' && byte <= '9'; });
}

bool
is_blank(std::string_view text)
{
	return text.find_first_not_of(white_space) == std::string_view::npos;
}

std::string_view
without_empty_fraction(std::string_view number)
{
	const size_t point = number.find('.');

	return point != std::string_view::npos && number.find_first_not_of('0', point + 1) == std::string_view::npos
			   ? number.substr(0, point)
			   : number;
}

std::string_view
without_mark(std::string_view line)
{
	return line.substr(line.starts_with(byte_order_mark) ? byte_order_mark.size() : 0);
}

size_t
ordinal_of(std::string_view text)
{
	size_t number = 0;

	return text.size() <= 6 && std::from_chars(text.begin(), text.end(), number).ptr == text.end() ? number : 0;
}

std::string
excerpt(std::string_view text, size_t most)
{
	text = text.substr(0, most + 1);
	text = text.substr(0, text.find_first_of(std::string_view("\r\n\0", 3)));
	if (text.size() <= most)
		return std::string(text);
	while (most > 0 && (text[most] & 0xc0) == 0x80)
		most--;
	return std::string(text.substr(0, most)) + "...";
}

std::string
excerpt_at(std::string_view text, size_t at)
{
	return excerpt(text.substr(std::max(text.substr(0, at).find_last_of("\r\n") + 1, at - std::min<size_t>(at, 20))));
}

std::string
listed(const std::vector<std::string> &names, size_t most)
{
	std::string list;

	for (size_t i = 0; i < std::min(names.size(), most); i++)
		list += (i > 0 ? ", " : "") + excerpt(names[i], 60);
	return names.size() > most ? list + " and " + std::to_string(names.size() - most) + " more" : list;
}

} // namespace queen::cli
