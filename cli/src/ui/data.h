/*
 * data.h: what a Mustache template shows.
 *
 * A text is escaped when it becomes Data, so {{name}} is right everywhere between tags and in a quoted attribute, and
 * {{{name}}} is the same. Null, false, an empty text and an empty list all count as false in {{#name}} and {{^name}}.
 * A name that a section's value lacks is looked up around it, so do not nest parts that have fields of the same name.
 */
#ifndef QUEEN_CLI_UI_DATA_H
#define QUEEN_CLI_UI_DATA_H

#include <concepts>
#include <map>

#include "base/error.h"
#include "db/result.h"
#include "ui/url.h"

namespace queen::cli::ui
{

/*
 * Data data = {{"queue", name}, {"link", Url("/dead", {{"queue", name}})}};
 * data["rows"].add({{"id", row["message_id"]}, {"is_late", true}});
 */
class Data
{
  public:
	// NOLINTBEGIN(google-explicit-constructor)
	Data() = default;

	/* Control characters other than newline and tab, and invalid bytes, are shown as escapes such as \x1b. */
	Data(std::string_view text);
	Data(const std::string &text);
	Data(const char *text);
	Data(const OptionalText &text);

	template <std::integral Number>
	Data(Number number)
	{
		if constexpr (std::same_as<Number, bool>)
			markup_ = number ? "true" : "";
		else
			markup_ = std::to_string(number);
	}

	Data(const Url &url);
	Data(const Cell &cell);	  /* a boolean is one here too */
	Data(const Error &error); /* message, detail, hint, sqlstate */
	Data(std::initializer_list<std::pair<const std::string, Data>> fields);
	// NOLINTEND(google-explicit-constructor)

	/* Markup that the program has made, such as the result of render. Never somebody else's text. */
	static Data html(std::string markup);

	/* For the value of a form's field, which must come back as it was: escaped, with control characters kept. */
	static Data exact(std::string_view text);

	/* A field, which is made if need be. */
	Data &operator[](const std::string &name);

	/* Append to a list. The reference is good until the next call. */
	Data &add(Data item = {});

	bool empty() const;

  private:
	friend class Template;

	std::string markup_;
	std::vector<Data> items_;
	std::map<std::string, Data> fields_;
};

/* What Data makes of a text, for markup that is put together in C++. */
std::string escaped(std::string_view text);

/*
 * Fill cli/assets/NAME.html. In it, {{>other}} is cli/assets/partials/other.html, and what is written as href="/,
 * src="/ or action="/ gets Url::prefix.
 */
std::string render(const std::string &name, const Data &data, const Data &fallback = {});

} // namespace queen::cli::ui

#endif
