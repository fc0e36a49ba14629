/*
 * url.cpp: addresses of pages, and their parameters. See url.h.
 */
#include "ui/url.h"

#include <algorithm>
#include <cctype>
#include <charconv>

#include <fmt/format.h>

#include "base/error.h"

namespace queen::cli::ui
{

namespace
{

/* More than fit in an address. A form of short ones would need thirty times its size in memory. */
constexpr size_t most_parameters = 10000;

std::string
decoded(std::string_view text)
{
	std::string out;

	for (size_t at = 0; at < text.size(); at++)
	{
		const char *digits = text.data() + at + 1;
		unsigned char byte = 0;

		if (text[at] == '%' && at + 2 < text.size() && std::from_chars(digits, digits + 2, byte, 16).ptr == digits + 2)
		{
			out += static_cast<char>(byte);
			at += 2;
		}
		else
			out += text[at] == '+' ? ' ' : text[at];
	}
	return out;
}

/* Remove and return what precedes the separator, which goes too. */
std::string_view
take_until(std::string_view &text, char separator)
{
	const std::string_view part = text.substr(0, text.find(separator));

	text.remove_prefix(std::min(part.size() + 1, text.size()));
	return part;
}

} // namespace

std::string
percent_encoded(std::string_view text)
{
	std::string out;

	for (const char byte : text)
		if ((byte > 0 && std::isalnum(byte) != 0) || byte == '-' || byte == '.' || byte == '_' || byte == '~')
			out += byte;
		else
			out += fmt::format("%{:02X}", static_cast<unsigned char>(byte));
	return out;
}

std::vector<Url::Parameter>
parse_parameters(std::string_view encoded)
{
	std::vector<Url::Parameter> parameters;

	while (!encoded.empty())
	{
		std::string_view rest = take_until(encoded, '&');
		const std::string_view name = take_until(rest, '=');

		if (parameters.size() == most_parameters)
			throw UsageError(fmt::format("the form has more than {} fields", most_parameters));
		if (!name.empty())
			parameters.emplace_back(decoded(name), decoded(rest));
	}
	return parameters;
}

Url::Url(std::string page, std::initializer_list<std::pair<const char *, OptionalText>> given) : path(std::move(page))
{
	for (const auto &[name, value] : given)
		if (value)
			parameters.emplace_back(name, *value);
}

Url
Url::parse(std::string_view target)
{
	Url url(std::string(take_until(target, '?')));

	url.parameters = parse_parameters(target);
	return url;
}

Url
Url::with(const std::string &name, const OptionalText &value) const
{
	Url copy = *this;

	std::erase_if(copy.parameters, [&](const Parameter &parameter) { return parameter.first == name; });
	if (value)
		copy.parameters.emplace_back(name, *value);
	return copy;
}

OptionalText
Url::find(std::string_view name) const
{
	for (const Parameter &parameter : parameters)
		if (parameter.first == name)
			return parameter.second;
	return std::nullopt;
}

std::string
Url::target() const
{
	std::string out = path;

	for (const auto &[name, value] : parameters)
		out += (out.size() == path.size() ? "?" : "&") + percent_encoded(name) + "=" + percent_encoded(value);
	return out;
}

std::string
Url::text() const
{
	return prefix + target();
}

} // namespace queen::cli::ui
