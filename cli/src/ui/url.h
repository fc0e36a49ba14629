/*
 * url.h: addresses of pages, and their parameters.
 */
#ifndef QUEEN_CLI_UI_URL_H
#define QUEEN_CLI_UI_URL_H

#include <utility>
#include <vector>

#include "db/statement.h"

namespace queen::cli::ui
{

/* Url("/messages", {{"queue", queue}, {"state", state}}). A parameter without a value is left out. */
class Url
{
  public:
	using Parameter = std::pair<std::string, std::string>;

	explicit Url(std::string page = "/", std::initializer_list<std::pair<const char *, OptionalText>> given = {});

	/* From "/path?query", which is percent-encoded and has no prefix. */
	static Url parse(std::string_view target);

	/* A copy in which the parameter has this value, or is gone. */
	Url with(const std::string &name, const OptionalText &value) const;

	/* The first value of the parameter, even an empty one. */
	OptionalText find(std::string_view name) const;

	/* For a link: encoded, and behind the prefix. */
	std::string text() const;

	/* The same without the prefix. */
	std::string target() const;

	std::string path;
	std::vector<Parameter> parameters;

	/* The path of --public-url, without a final slash. Set before the first request. */
	static inline std::string prefix;
};

/* Of a query, or of the body of a form. Throws UsageError if there are too many. */
std::vector<Url::Parameter> parse_parameters(std::string_view encoded);

std::string percent_encoded(std::string_view text);

} // namespace queen::cli::ui

#endif
