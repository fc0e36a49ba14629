/*
 * words.cpp: looking at text, and quoting it. See words.h.
 */
#include "input/words.h"

#include <algorithm>
#include <charconv>
#include <cstdint>
#include <cstring>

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
is_ascii(std::string_view text)
{
	std::uint64_t bits = 0;

	for (std::uint64_t word = 0; text.size() >= sizeof(word); text.remove_prefix(sizeof(word)))
	{
		std::memcpy(&word, text.data(), sizeof(word));
		bits |= word;
	}
	for (const unsigned char byte : text)
		bits |= byte;
	return (bits & 0x8080808080808080) == 0;
}

bool
is_all_digits(std::string_view text)
{
	return !text.empty() && std::ranges::all_of(text, [](char byte) { return byte >= '0' && byte <= '9'; });
}

bool
is_blank(std::string_view text)
{
	return text.find_first_not_of(white_space) == std::string_view::npos;
}

std::string_view
trimmed(std::string_view text)
{
	text.remove_prefix(std::min(text.find_first_not_of(white_space), text.size()));
	return text.substr(0, text.find_last_not_of(white_space) + 1);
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
as_key(std::string_view text)
{
	text = trimmed(text);
	if (!text.ends_with('0'))
		return text;

	const std::string_view whole = without_empty_fraction(text);
	const std::string_view amount = whole.substr(whole.starts_with('-') ? 1 : 0);

	return is_all_digits(amount) && (amount.size() > 3 || !text.ends_with(".000")) ? whole : text;
}

std::string
in_lower_case(std::string_view text)
{
	std::string lower(text);

	for (char &byte : lower)
		if (byte >= 'A' && byte <= 'Z')
			byte = static_cast<char>(byte - 'A' + 'a');
	return lower;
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
listed(const std::vector<std::string> &names, size_t most)
{
	std::string list;

	for (size_t i = 0; i < std::min(names.size(), most); i++)
		list += (i > 0 ? ", " : "") + excerpt(names[i], 60);
	return names.size() > most ? list + " and " + std::to_string(names.size() - most) + " more" : list;
}

} // namespace queen::cli
