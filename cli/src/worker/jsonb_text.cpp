/*
 * jsonb_text.cpp: JSON as jsonb prints it. See jsonb_text.h.
 *
 * The server needs several times as long for this. Idempotency keys are derived from the text, so no byte may differ.
 */
#include "worker/jsonb_text.h"

#include <fmt/format.h>

#include <algorithm>
#include <memory>
#include <tuple>
#include <utility>

#include "base/json_parts.h"

namespace queen::cli
{

namespace
{

/* Each method prints what follows in the JSON, and returns false to give up. No byte becomes more than two. */
struct JsonbPrinter
{
	struct Member
	{
		std::string_view name;
		size_t begin, end;
	};

	const char *in;
	char *out;
	std::vector<Member> members; /* of all open objects */
	std::string unsorted;

	char
	next()
	{
		while (*in == ' ' || *in == '\n' || *in == '\t' || *in == '\r')
			in++;
		return *in;
	}

	bool
	skip(char sign)
	{
		return next() == sign && in++;
	}

	void
	put(std::string_view text)
	{
		out = std::copy(text.begin(), text.end(), out);
	}

	/* Prints the bytes for which it holds, and returns them. Most tokens are too short for memcpy. */
	std::string_view
	put_while(auto holds)
	{
		const char *from = in;
		char *to = out;

		while (holds(*from))
			*to++ = *from++;
		out = to;
		return {std::exchange(in, from), from};
	}

	/* Returns its text, or nothing if that has escapes. */
	std::optional<std::string_view>
	string()
	{
		const char *const begin = in;

		*out++ = *in++;

		const std::string_view plain = put_while([](char byte) { return byte != '"' && byte != '\\'; });

		if (*in == '"')
		{
			*out++ = *in++;
			return plain;
		}
		while (*in != '"')
			in += *in == '\\' ? 2 : 1;
		out -= plain.size();
		for (const char byte : JsonPart{.json = {begin, ++in}}.text())
			if (static_cast<unsigned char>(byte) >= ' ' && byte != '"' && byte != '\\')
				*out++ = byte;
			else if (const size_t known = std::string_view("\"\\\b\t\n\f\r").find(byte); known != plain.npos)
				out = fmt::format_to(out, "\\{}", "\"\\btnfr"[known]);
			else
				out = fmt::format_to(out, "\\u{:04x}", int{byte});
		put("\"");
		return std::nullopt;
	}

	/* jsonb writes an exponent out, and has no negative zero. */
	bool
	scalar()
	{
		if (*in > '9')
			return !put_while([](char byte) { return byte >= 'a' && byte <= 'z'; }).empty();

		const std::string_view number = put_while([](char byte) { return byte >= '-' && byte <= '9'; });

		return *in != 'e' && *in != 'E' && !number.empty() &&
			   (number[0] != '-' || number.find_first_not_of("-0.") != number.npos);
	}

	bool
	array(int depth)
	{
		for (*out++ = *in++; next() != ']';)
		{
			if (!value(depth))
				return false;
			if (skip(','))
				put(", ");
		}
		*out++ = *in++;
		return true;
	}

	/* Shorter names come first, and of equal ones only the last counts. */
	bool
	object(int depth)
	{
		char *const start = out;
		const auto first = std::ssize(members);
		const auto rank = [](const Member &one) { return std::tuple(one.name.size(), one.name, one.begin); };

		for (in++; next() != '}'; skip(','))
		{
			const auto begin = static_cast<size_t>(out - start);
			const std::optional<std::string_view> name = string();

			skip(':');
			put(": ");
			if (!name || !value(depth))
				return false;
			members.push_back({*name, begin, static_cast<size_t>(out - start)});
		}
		unsorted.assign(start, out);
		out = start;
		std::ranges::sort(members.begin() + first, members.end(), {}, rank);
		put("{");
		for (auto one = members.begin() + first; one != members.end(); ++one)
			if (one + 1 == members.end() || one[1].name != one->name)
			{
				put({unsorted.data() + one->begin, one->end - one->begin});
				if (one + 1 != members.end())
					put(", ");
			}
		members.resize(static_cast<size_t>(first));
		*out++ = *in++;
		return true;
	}

	bool
	value(int depth)
	{
		constexpr int deepest = 100;

		if (next() == '{' || *in == '[')
			return depth < deepest && (*in == '{' ? object(depth + 1) : array(depth + 1));
		if (*in != '"')
			return scalar();
		string();
		return true;
	}
};

} // namespace

std::optional<std::string>
jsonb_text(const std::string &json)
{
	const auto room = std::make_unique_for_overwrite<char[]>(2 * json.size());
	JsonbPrinter printer = {json.c_str(), room.get()};

	return printer.value(0) ? std::optional(std::string(room.get(), printer.out)) : std::nullopt;
}

} // namespace queen::cli
