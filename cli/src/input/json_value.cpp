/*
 * json_value.cpp: checking one JSON value. See json_value.h.
 *
 * simdjson's DOM refuses numbers that jsonb holds, such as 1e400, so this walks the value on demand.
 */
#include "input/json_value.h"

#include <fmt/format.h>
#include <simdjson.h>

#include <algorithm>
#include <array>
#include <cassert>
#include <utility>

#include "input/encoding.h"
#include "input/words.h"

namespace queen::cli
{

namespace
{

namespace json = simdjson::ondemand;

/* What is left of each field's path at some place in a message; nothing if the field is not there. */
using Paths = std::array<std::optional<std::string_view>, most_fields>;

constexpr int messages_for_names = 100;
constexpr size_t most_names = 200;

struct Fault
{
	std::string what;
	const char *at = nullptr;
	std::string hint = {};
};

bool
is_json_number(std::string_view token)
{
	const char *at = token.begin();
	const auto take = [&](char one, char other) { return at < token.end() && (*at == one || *at == other) && ++at; };
	const auto take_digits = [&] {
		const char *const first = at;

		while (at < token.end() && *at >= '0' && *at <= '9')
			at++;
		return at > first;
	};

	take('-', '-');
	if (!(take('0', '0') || take_digits()) || (take('.', '.') && !take_digits()))
		return false;
	if (take('e', 'E') && (take('+', '-'), !take_digits()))
		return false;
	return at == token.end();
}

/* simdjson finds these before it knows where it is. */
Fault
fault_in_strings(std::string_view text)
{
	const char *open = nullptr;

	for (const char *at = text.begin(); at < text.end(); at++)
	{
		if (*at == '"')
			open = open != nullptr ? nullptr : at;
		else if (open != nullptr && *at == '\\')
			at++;
		else if (open != nullptr && static_cast<unsigned char>(*at) < ' ')
			return {fmt::format("invalid JSON: the character 0x{:02X} must be escaped in the string", *at), open};
	}
	return {open != nullptr ? "invalid JSON: a string is not closed" : "invalid JSON", open};
}

} // namespace

struct JsonChecker::Walk
{
	explicit Walk(Reading &of) : reading(of)
	{
	}

	/* In brackets, so that a scalar is a value like any other. */
	simdjson::error_code
	open(std::string_view text)
	{
		copy.assign("[").append(text).append("]").append(simdjson::SIMDJSON_PADDING, ' ');

		const simdjson::error_code error = parser.iterate(copy.data(), text.size() + 2, copy.size()).get(document);

		if (error == simdjson::MEMALLOC)
			throw std::bad_alloc();
		return error;
	}

	const char *
	location()
	{
		const char *at = nullptr;

		return document.current_location().get(at) == simdjson::SUCCESS ? at : nullptr;
	}

	void
	need(simdjson::error_code error, const char *at = nullptr)
	{
		if (error == simdjson::STRING_ERROR)
			throw Fault{"invalid JSON: invalid escape sequence in the string", at, "A backslash is written \\\\."};
		if (error != simdjson::SUCCESS)
			throw Fault{"invalid JSON", location()};
	}

	void whole(std::string_view text);
	void value(json::value here, const Paths &paths, int depth);
	void object(json::value here, const Paths &paths, int depth);
	std::string_view scalar(json::value here, std::string_view token);
	std::string_view checked(std::string_view string, const char *at);

	Reading &reading;
	json::parser parser;
	json::document document;
	std::string copy;
	Message *message = nullptr;
	std::array<int, most_fields> found_at = {}; /* the depth of each value; a name with a dot goes before a path */
	int messages = 0;
	bool collects_names = false;
	std::string prefix; /* of those names */
};

std::string_view
JsonChecker::Walk::checked(std::string_view string, const char *at)
{
	if (string.find('\0') != std::string_view::npos)
		throw Fault{"PostgreSQL cannot store \\u0000, which is in the string", at};
	return string;
}

std::string_view
JsonChecker::Walk::scalar(json::value here, std::string_view token)
{
	std::string_view text;

	if (token[0] == '"')
	{
		need(here.get_string().get(text), token.data());
		return checked(text, token.data());
	}
	while (!token.empty() && static_cast<unsigned char>(token.back()) <= ' ' && is_one_of(token.back(), " \t\r\n"))
		token.remove_suffix(1);
	if (is_json_number(token))
		return without_empty_fraction(token);
	if (token == "true" || token == "false" || token == "null")
		return token == "null" ? "" : token;
	if (token == "NaN" || token.ends_with("Infinity"))
		throw Fault{"invalid JSON", token.data(), "JSON has no such number. Write null or a string."};
	throw Fault{"invalid JSON", token.data()};
}

void
JsonChecker::Walk::object(json::value here, const Paths &paths, int depth)
{
	const size_t prefix_size = prefix.size();
	json::object members;

	need(here.get_object().get(members));
	for (auto member : members)
	{
		json::field field;
		std::string_view name;
		Paths below;

		need(std::move(member).get(field));

		const char *const at = field.key().raw() - 1;

		need(field.unescaped_key().get(name), at);
		checked(name, at);
		for (size_t i = 0; i < paths.size(); i++)
			if (paths[i] && !paths[i]->empty())
				below[i] = path_below(*paths[i], name);
		if (collects_names)
			prefix.erase(prefix_size).append(prefix_size > 0 ? "." : "").append(name);
		value(field.value(), below, depth + 1);
	}
	prefix.erase(prefix_size);
}

void
JsonChecker::Walk::value(json::value here, const Paths &paths, int depth)
{
	const std::string_view token = here.raw_json_token();

	if (depth > deepest_json)
		throw Fault{"too many nested arrays or objects"};
	if (token[0] == '{')
		object(here, paths, depth);
	else if (token[0] == '[')
	{
		const bool collected = std::exchange(collects_names, false);
		json::array elements;

		need(here.get_array().get(elements));
		for (auto element : elements)
		{
			need(element.error());
			value(element.value_unsafe(), {}, depth + 1);
		}
		collects_names = collected;
	}

	const bool is_scalar = token[0] != '{' && token[0] != '[';
	const std::string_view text = is_scalar ? scalar(here, token) : "";
	std::vector<std::string> &names = reading.names;

	if (is_scalar && collects_names && depth > 0 && names.size() < most_names &&
		std::find(names.begin(), names.end(), prefix) == names.end())
		names.push_back(prefix);
	for (size_t i = 0; i < paths.size(); i++)
	{
		if (!paths[i] || !paths[i]->empty() || depth > found_at[i])
			continue;
		if (!is_scalar)
			throw Fault{fmt::format("{} leads to an {}, not to a single value", reading.options.fields[i].as_given(),
									token[0] == '{' ? "object" : "array"),
						nullptr, names.empty() ? "" : "There are " + listed(names) + "."};
		message->values[i] = text;
		found_at[i] = depth;
	}
}

void
JsonChecker::Walk::whole(std::string_view text)
{
	const std::vector<Field> &fields = reading.options.fields;
	json::array brackets;
	Paths paths;
	int count = 0;

	assert(fields.size() <= paths.size());
	message->values.resize(fields.size());
	for (size_t i = 0; i < fields.size(); i++)
	{
		paths[i] = fields[i].name;
		found_at[i] = deepest_json;
		message->values[i].clear();
	}
	collects_names = messages < messages_for_names && ++messages > 0;
	prefix.clear();
	if (open(text) != simdjson::SUCCESS)
		throw fault_in_strings({copy.data() + 1, text.size()});
	need(document.get_array().get(brackets));
	for (auto element : brackets)
	{
		need(element.error());
		if (count++ > 0)
			throw Fault{"invalid JSON: more than one value", location()};
		value(element.value_unsafe(), paths, 0);
	}
	if (count == 0 || location() != nullptr)
		throw Fault{"invalid JSON", location()};
}

bool
is_utf8(std::string_view text)
{
	return simdjson::validate_utf8(text.data(), text.size());
}

std::optional<std::string_view>
path_below(std::string_view path, std::string_view name)
{
	if (path == name)
		return "";
	if (path.size() > name.size() + 1 && path[name.size()] == '.' && path.starts_with(name))
		return path.substr(name.size() + 1);
	return std::nullopt;
}

JsonChecker::JsonChecker(Reading &reading) : walk_(std::make_unique<Walk>(reading))
{
}

JsonChecker::~JsonChecker() = default;

std::optional<Error>
JsonChecker::check(Message &message)
{
	const Stream &in = walk_->reading.in;
	const std::string_view text = message.content;

	walk_->message = &message;
	try
	{
		walk_->whole(text);
		return std::nullopt;
	}
	catch (const Fault &fault)
	{
		if (!is_utf8(text))
			return not_utf8(in, message.line, text);
		if (fault.at == nullptr)
			return in.error_at(message.line, fault.what, fault.hint);

		const size_t at = std::clamp<std::ptrdiff_t>(fault.at - walk_->copy.data() - 1, 0, std::ssize(text));
		const std::int64_t line = message.line + std::count(text.begin(), text.begin() + at, in.line_end);
		Error error = in.error_at(
			line, fault.what + (at < text.size() ? " at " + excerpt(text.substr(at)) : " at its end"), fault.hint);

		if (line > message.line)
			error.detail = fmt::format("The message begins in line {}.", message.line);
		return error;
	}
}

std::string
JsonChecker::text_of(std::string_view string)
{
	std::string_view text = string.substr(1, string.size() - 2);

	if (text.find('\\') != std::string_view::npos &&
		(walk_->open(string) != simdjson::SUCCESS || walk_->document.at(0).get(text) != simdjson::SUCCESS))
		text = string;
	return std::string(text);
}

} // namespace queen::cli
