/*
 * json_scan.cpp: checks JSON text in one pass, without building anything. See json_scan.h.
 *
 * Functions that read a token take its start, and return the position after it, or null if the text is not plain.
 */
#include "core/json_scan.h"

#include <algorithm>
#include <string_view>

#include "core/bytes.h"

namespace queen::core
{

namespace
{

using Position = const std::uint8_t *;

/* Within these bounds, a conversion to jsonb is far from the limits of jsonb, of numeric, and of the smallest stack. */
constexpr std::size_t max_bytes = std::size_t{1} << 20;
constexpr int max_depth = 100;
constexpr int max_number_length = 1000;
constexpr int max_exponent_digits = 3;

/* These bound the search for a name that repeats. The first counts those of all objects that are open at one time. */
constexpr int max_names = 512;
constexpr int max_escaped_name_length = 1000;

constexpr std::uint32_t first_wide_code = 0x80;

/* The next quote, backslash or control character, or the end. */
inline Position
find_special(Position at, Position end)
{
	constexpr std::uint64_t ones = 0x0101010101010101;

	for (; end - at >= 8; at += 8)
	{
		const auto word = load_le<std::uint64_t>(at);
		/* flipping bit 1 puts the quote next to the control characters; a borrow only spoils the bytes after a match */
		const std::uint64_t matches =
			(((word ^ ones * 2) - ones * 0x21) | ((word ^ ones * '\\') - ones)) & ~word & ones * 0x80;

		if (matches != 0)
			return at + std::countr_zero(matches) / 8;
	}
	while (at != end && *at != '"' && *at != '\\' && *at >= ' ')
		at++;
	return at;
}

/* The value of a \uXXXX, or 0 if there is none. */
std::uint32_t
code_unit(Position at, Position end)
{
	std::uint32_t unit = 0;

	if (end - at < 6 || at[0] != '\\' || at[1] != 'u')
		return 0;
	for (const std::uint32_t c : ByteView(at + 2, 4))
	{
		const std::uint32_t digit = c - '0';
		const std::uint32_t letter = (c | 0x20) - 'a';

		if (digit > 9 && letter > 5)
			return 0;
		unit = unit << 4 | (digit <= 9 ? digit : letter + 10);
	}
	return unit;
}

struct Escape
{
	std::uint32_t code; /* 0 if it is invalid, as \u0000 is in jsonb */
	int length;
};

Escape
read_escape(Position at, Position end)
{
	constexpr std::string_view letters = "\"\\/nrtbf";
	constexpr std::string_view meanings = "\"\\/\n\r\t\b\f";

	for (std::size_t i = 0; end - at > 1 && i < letters.size(); i++)
		if (at[1] == static_cast<std::uint8_t>(letters[i]))
			return {static_cast<std::uint8_t>(meanings[i]), 2};

	const std::uint32_t first = code_unit(at, end);

	if (first < 0xD800 || first > 0xDFFF)
		return {first, 6};

	const std::uint32_t high = first - 0xD800;
	const std::uint32_t low = code_unit(at + 6, end) - 0xDC00;

	return {high < 0x400 && low < 0x400 ? 0x10000 + (high << 10 | low) : 0, 12};
}

std::uint8_t *
put_utf8(std::uint32_t code, std::uint8_t *to)
{
	constexpr std::uint32_t leads[] = {0, 0xC0, 0xE0, 0xF0};
	int following = (code >= first_wide_code) + (code >= 0x800) + (code >= 0x10000);

	*to++ = static_cast<std::uint8_t>(leads[following] | code >> 6 * following);
	while (following-- > 0)
		*to++ = static_cast<std::uint8_t>(0x80 | (code >> 6 * following & 0x3F));
	return to;
}

/* Copy a text whose escapes are valid, and replace those from min_code on by their characters. */
std::uint8_t *
resolve_escapes(Position at, Position end, std::uint32_t min_code, std::uint8_t *to)
{
	for (;;)
	{
		const Position backslash = std::find(at, end, '\\');

		to = std::copy(at, backslash, to);
		if (backslash == end)
			return to;

		const Escape escape = read_escape(backslash, end);

		at = backslash + escape.length;
		to = escape.code >= min_code ? put_utf8(escape.code, to) : std::copy(backslash, at, to);
	}
}

inline std::uint64_t
hash_name(Position at, Position end)
{
	constexpr std::uint64_t factor = 0x9E3779B97F4A7C15;
	const std::ptrdiff_t length = end - at;
	std::uint64_t hash = static_cast<std::uint64_t>(length) * factor;

	for (; end - at > 8; at += 8)
		hash = std::rotl((hash ^ load_le<std::uint64_t>(at)) * factor, 32) * factor;
	if (length >= 8)
		hash ^= load_le<std::uint64_t>(end - 8);
	else if (length >= 4)
		hash ^= std::uint64_t{load_le<std::uint32_t>(at)} << 32 | load_le<std::uint32_t>(end - 4);
	else if (length > 0)
		hash ^= std::uint64_t{at[0]} << 16 | std::uint64_t{at[length / 2]} << 8 | end[-1];
	return hash * factor;
}

/* The names of the open objects: a stack, numbered from 1, with a hash table whose chains lead down it. */
struct Names
{
	std::uint16_t count = 0;
	std::uint16_t latest[128] = {};
	std::uint16_t earlier[max_names + 1];
	std::uint64_t hashes[max_names + 1];

	std::uint16_t &
	chain_of(std::uint64_t hash)
	{
		return latest[hash >> 57];
	}

	/* False if there is no room, or if a name above the outer ones has this hash. A collision only makes the text jsonb. */
	bool
	add(std::uint64_t hash, int outer)
	{
		for (int i = chain_of(hash); i > outer; i = earlier[i])
			if (hashes[i] == hash)
				return false;
		if (count == max_names)
			return false;
		hashes[++count] = hash;
		earlier[count] = chain_of(hash);
		chain_of(hash) = count;
		return true;
	}

	void
	keep(int outer)
	{
		for (; count > outer; count--)
			chain_of(hashes[count]) = earlier[count];
	}
};

struct Scanner
{
	Position end = nullptr;
	JsonScan found = {};
	Names names;

	bool
	is_at(Position at, std::uint8_t c) const
	{
		return at != end && *at == c;
	}

	Position
	skip_white_space(Position at)
	{
		for (; at != end && *at <= ' ' && (*at == ' ' || *at == '\n' || *at == '\t' || *at == '\r'); at++)
			found.has_white_space = true;
		return at;
	}

	Position
	word(Position at, std::string_view expected) const
	{
		return end - at >= std::ssize(expected) && std::memcmp(at, expected.data(), expected.size()) == 0
				   ? at + expected.size()
				   : nullptr;
	}

	Position
	digits(Position start, int max_count = max_number_length) const
	{
		Position at = start;

		while (at != end && *at >= '0' && *at <= '9')
			at++;
		return at != start && at - start <= max_count ? at : nullptr;
	}

	Position
	number(Position start) const
	{
		Position at = start + is_at(start, '-');

		at = is_at(at, '0') ? at + 1 : digits(at);
		if (at != nullptr && is_at(at, '.'))
			at = digits(at + 1);
		if (at != nullptr && (is_at(at, 'e') || is_at(at, 'E')))
			at = digits(at + 1 + (is_at(at + 1, '+') || is_at(at + 1, '-')), max_exponent_digits);
		return at != nullptr && at - start <= max_number_length ? at : nullptr;
	}

	Position
	string(Position at)
	{
		for (at = find_special(at + 1, end); is_at(at, '\\');)
		{
			const Escape escape = read_escape(at, end);

			if (escape.code == 0)
				return nullptr;
			found.has_wide_escape |= escape.code >= first_wide_code;
			at = find_special(at + escape.length, end);
		}
		return is_at(at, '"') ? at + 1 : nullptr;
	}

	/* Not inlined, or each level of the recursion would have this buffer. */
	[[gnu::noinline]] Position
	escaped_name(Position at, int outer)
	{
		const Position after = string(at);
		std::uint8_t resolved[max_escaped_name_length];

		if (after == nullptr || after - at > max_escaped_name_length)
			return nullptr;
		return names.add(hash_name(resolved, resolve_escapes(at + 1, after - 1, 0, resolved)), outer) ? after : nullptr;
	}

	Position
	name_and_colon(Position at, int outer)
	{
		if (!is_at(at, '"'))
			return nullptr;
		if (const Position stop = find_special(at + 1, end); is_at(stop, '"'))
			at = names.add(hash_name(at + 1, stop), outer) ? stop + 1 : nullptr;
		else
			at = escaped_name(at, outer);
		if (at == nullptr)
			return nullptr;
		at = skip_white_space(at);
		return is_at(at, ':') ? skip_white_space(at + 1) : nullptr;
	}

	Position
	container(Position at, std::uint8_t closing, int depth)
	{
		const int outer = names.count;

		if (depth > max_depth)
			return nullptr;
		at = skip_white_space(at + 1);
		if (is_at(at, closing))
			return at + 1;
		for (;; at = skip_white_space(at + 1))
		{
			if (closing == '}')
				at = name_and_colon(at, outer);
			if (at != nullptr)
				at = value(at, depth);
			if (at == nullptr)
				return nullptr;
			at = skip_white_space(at);
			if (!is_at(at, ','))
				break;
		}
		if (depth > 1)
			names.keep(outer);
		return is_at(at, closing) ? at + 1 : nullptr;
	}

	[[gnu::always_inline]] Position
	value(Position at, int depth)
	{
		switch (at != end ? *at : 0)
		{
			case '"':
				return string(at);
			case '{':
				return container(at, '}', depth + 1);
			case '[':
				return container(at, ']', depth + 1);
			case 't':
				return word(at, "true");
			case 'f':
				return word(at, "false");
			case 'n':
				return word(at, "null");
			default:
				return number(at);
		}
	}
};

} // namespace

JsonScan
json_scan(ByteView json) noexcept
{
	Scanner scanner; /* its arrays are too large to clear for each message */

	if (json.empty() || json.size() > max_bytes)
		return {};
	scanner.end = json.data() + json.size();

	const Position after = scanner.value(scanner.skip_white_space(json.data()), 0);

	scanner.found.is_plain = after != nullptr && scanner.skip_white_space(after) == scanner.end;
	return scanner.found;
}

std::size_t
json_drop_white_space(ByteView json, std::uint8_t *to) noexcept
{
	const Position end = json.data() + json.size();
	const Position start = to;
	Position run = json.data();

	for (Position at = run; at != end; at++)
	{
		if (*at == '"')
		{
			at = find_special(at + 1, end);
			while (*at == '\\')
				at = find_special(at + 2, end);
		}
		else if (*at <= ' ')
		{
			to = std::copy(run, at, to);
			run = at + 1;
		}
	}
	return static_cast<std::size_t>(std::copy(run, end, to) - start);
}

std::size_t
json_resolve_wide_escapes(ByteView json, std::uint8_t *to) noexcept
{
	return static_cast<std::size_t>(resolve_escapes(json.data(), json.data() + json.size(), first_wide_code, to) - to);
}

} // namespace queen::core
