/*
 * words.cpp: looking at text, and quoting it. See words.h.
 */
#include "input/words.h"

#include <algorithm>
#include <charconv>

namespace queen::cli
{

std::string_view
trimmed(std::string_view text)
{
	text.remove_prefix(std::min(text.find_first_not_of(white_space), text.size()));
	return text.substr(0, text.find_last_not_of(white_space) + 1);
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
