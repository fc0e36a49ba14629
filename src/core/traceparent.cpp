/*
 * traceparent.cpp: see traceparent.h.
 */
#include "core/traceparent.h"

#include <algorithm>
#include <cstring>
#include <string_view>

namespace queen::core
{

namespace
{

constexpr std::string_view form = "vv-tttttttttttttttttttttttttttttttt-pppppppppppppppp-ff";
constexpr int known_flags = 0x03; /* sampled, random */

constexpr std::size_t max_members = 32;
constexpr std::size_t max_bytes = 512;
constexpr std::size_t long_member = 128; /* longer ones are dropped first */

constexpr bool
is_hex_digit(char c) noexcept
{
	return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'f');
}

std::string_view
trimmed(std::string_view text) noexcept
{
	while (text.starts_with(' ') || text.starts_with('\t'))
		text.remove_prefix(1);
	while (text.ends_with(' ') || text.ends_with('\t'))
		text.remove_suffix(1);
	return text;
}

/* Does it begin with the four fields of version 00, and are its trace and parent not all zero? */
bool
has_form(std::string_view text) noexcept
{
	bool trace = false;
	bool parent = false;

	if (text.size() < form.size())
		return false;
	for (std::size_t i = 0; i < form.size(); i++)
	{
		if (form[i] == '-' ? text[i] != '-' : !is_hex_digit(text[i]))
			return false;
		trace |= form[i] == 't' && text[i] != '0';
		parent |= form[i] == 'p' && text[i] != '0';
	}
	return trace && parent;
}

/* key=value, in printable ASCII. What a key may look like is left to those who read it. */
bool
is_member(std::string_view text) noexcept
{
	return std::ranges::count(text, '=') == 1 && !text.starts_with('=') && !text.ends_with('=') &&
		   std::ranges::all_of(text, [](char c) { return c >= ' ' && c <= '~'; });
}

/* Call visit(member) for each member of a list that is not empty. It may overwrite the list up to that member's end. */
template <typename Visit>
void
each_member(std::span<const char> list, Visit visit) noexcept
{
	for (std::size_t begin = 0, end = 0; end <= list.size(); end++)
		if (end == list.size() || list[end] == ',')
		{
			const std::string_view member = trimmed({list.data() + begin, end - begin});

			if (!member.empty())
				visit(member);
			begin = end + 1;
		}
}

} // namespace

std::size_t
normalize_traceparent(std::span<char> value) noexcept
{
	const std::string_view text = trimmed({value.data(), value.size()});
	const bool is_later = !text.starts_with("00");

	if (!has_form(text) || text.starts_with("ff") ||
		(text.size() > form.size() && !(is_later && text[form.size()] == '-')))
		return 0;
	std::memmove(value.data(), text.data(), form.size());
	if (is_later)
	{
		char &low = value[form.size() - 1];

		value[0] = value[1] = value[form.size() - 2] = '0';
		low = static_cast<char>('0' + ((low <= '9' ? low - '0' : low - 'a' + 10) & known_flags));
	}
	return form.size();
}

std::size_t
normalize_tracestate(std::span<char> value) noexcept
{
	std::size_t needed = 0; /* with a comma after each member */
	std::size_t members = 0;
	std::size_t size = 0;
	bool valid = true;

	each_member(value, [&](std::string_view member) {
		valid &= is_member(member);
		needed += member.size() + 1;
	});
	if (!valid)
		return 0;
	each_member(value, [&](std::string_view member) {
		if (needed > max_bytes + 1 && member.size() > long_member)
			needed -= member.size() + 1;
		else if (members++ >= max_members || size + (size > 0) + member.size() > max_bytes)
			members = max_members; /* the oldest are last, and none of them may take a newer one's place */
		else
		{
			if (size > 0)
				value[size++] = ',';
			std::memmove(value.data() + size, member.data(), member.size());
			size += member.size();
		}
	});
	return size;
}

} // namespace queen::core
