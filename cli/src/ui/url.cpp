/*
 * url.cpp: addresses of pages, and their parameters. See url.h.
 */
#include "ui/url.h"

#include <curl/curl.h>

#include <algorithm>

#include <fmt/format.h>

#include "base/error.h"

namespace queen::cli::ui
{

namespace
{

/* More than fit in an address. A form of short ones would need thirty times its size in memory. */
constexpr size_t most_parameters = 10000;

using CurlText = std::unique_ptr<char, decltype(&curl_free)>;

std::string
decoded(std::string_view text)
{
	std::string out(text);
	int size = 0;

	std::ranges::replace(out, '+', ' ');

	const CurlText bytes(curl_easy_unescape(nullptr, out.c_str(), static_cast<int>(out.size()), &size), curl_free);

	return bytes ? std::string(bytes.get(), size) : throw std::bad_alloc();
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
	const CurlText out(curl_easy_escape(nullptr, std::string(text).c_str(), static_cast<int>(text.size())), curl_free);

	return out ? out.get() : throw std::bad_alloc();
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
