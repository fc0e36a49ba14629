/*
 * json_parts.cpp: the members of a JSON object or array. See json_parts.h.
 */
#include "base/json_parts.h"

#include <simdjson.h>

#include <charconv>

namespace queen::cli
{

bool
JsonPart::is_null() const
{
	return json.empty() || json == "null";
}

bool
JsonPart::is_true() const
{
	return json == "true";
}

std::int64_t
JsonPart::integer() const
{
	std::int64_t number = 0;

	std::from_chars(json.data(), json.data() + json.size(), number);
	return number;
}

std::string
JsonPart::text() const
{
	if (!json.starts_with('"'))
		return std::string(is_null() ? "" : json);
	if (json.find('\\') == std::string_view::npos)
		return std::string(json.substr(1, json.size() - 2));

	const simdjson::padded_string copy(json);
	simdjson::ondemand::parser parser;
	simdjson::ondemand::document document = parser.iterate(copy);

	return std::string(document.get_string().value());
}

JsonParts::JsonParts(std::string_view json)
{
	if (json.size() <= 2 || (json[0] != '{' && json[0] != '['))
		return;

	const simdjson::padded_string copy(json);
	simdjson::ondemand::parser parser;
	simdjson::ondemand::document document = parser.iterate(copy);
	const auto add = [&](std::string_view name, simdjson::ondemand::value value) {
		const std::string_view found = simdjson::to_json_string(value);

		parts_.push_back(
			{std::string(name), json.substr(static_cast<size_t>(found.data() - copy.data()), found.size())});
	};

	if (json[0] == '[')
		for (simdjson::ondemand::value element : document.get_array())
			add("", element);
	else
		for (simdjson::ondemand::field field : document.get_object())
			add(field.unescaped_key(), field.value());
}

JsonPart
JsonParts::operator[](std::string_view name) const
{
	for (const JsonPart &part : parts_)
		if (part.name == name)
			return part;
	return {};
}

std::vector<JsonPart>
JsonParts::list(std::string_view name) const
{
	return JsonParts((*this)[name].json).parts_;
}

bool
is_json_within(std::string_view text, std::size_t depth)
{
	simdjson::dom::parser parser;

	return parser.allocate(text.size(), depth) == simdjson::SUCCESS &&
		   parser.parse(text.data(), text.size()).error() == simdjson::SUCCESS;
}

} // namespace queen::cli
