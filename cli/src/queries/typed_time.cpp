/*
 * typed_time.cpp: a time as a person types it. See typed_time.h.
 */
#include "queries/typed_time.h"

#include "base/text.h"

namespace queen::cli::queries
{

namespace
{

/* The cast from text makes the server read it after the zone is set. */
Statement
time_expression(const std::string &text, const std::string &now)
{
	const size_t digits = text.find_first_not_of("0123456789.");
	const bool begins_with_number = digits > 0 && digits != std::string::npos;
	const bool is_clock = begins_with_number && digits <= 2 && text[digits] == ':';
	/* a number alone is no age, since nobody means seconds by "--before 30" */
	const bool is_age = begins_with_number && digits < 8 && text.back() >= 'a' &&
						text.find_first_of(":-/+") == std::string::npos && !text.ends_with("utc");

	if (!is_age)
		return Statement("$1::text::timestamptz", text == "now" ? now : is_clock ? "today " + text : text);
	return Statement("$1::timestamptz - $2::interval", now,
					 text.ends_with("ago") ? text.substr(0, text.size() - 3) : text);
}

} // namespace

void
refuse_capital_m(std::string_view typed)
{
	const std::string_view text = without_blanks(typed);

	if (text.ends_with('M') && text.find_first_not_of("0123456789. ") == text.size() - 1)
		throw UsageError("\"" + std::string(text) + "\" could mean minutes or months", "Write min or months.");
}

OptionalText
read_time(Connection &db, std::string_view typed, const OptionalText &now, const OptionalText &zone)
{
	refuse_capital_m(typed.substr(0, lower_case(typed).find("ago")));

	const std::string_view text = without_blanks(typed);
	const std::string_view date = text.substr(0, text.find_first_not_of("0123456789./-"));

	if (date.find_first_of("./-") <= 2 && date.find_first_of("./-") != date.find_last_of("./-"))
		throw UsageError("\"" + std::string(date) + "\" could begin with the day or the month",
						 "Write the year first, as in 2027-01-31.");

	const size_t space = zone.value_or("").find(' ');
	Statement query = Statement("SELECT $1", time_expression(lower_case(text), now.value_or("now")));

	if (zone)
		query.sql(" FROM set_config('TimeZone', $1, true)", zone->substr(0, space));
	try
	{
		return db.run(query).value().text();
	}
	catch (const Error &error)
	{
		if (!error.sqlstate.starts_with("22"))
			throw;
		if (error.sqlstate == "22023" && space != std::string::npos)
			return read_time(db, typed, now, zone->substr(space + 1));
		return std::nullopt;
	}
}

} // namespace queen::cli::queries
