/*
 * selection.cpp: from what people type to the criteria of a search. See messages.h.
 */
#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>

#include "base/text.h"
#include "queries/messages.h"

namespace queen::cli::queries
{

namespace
{

std::string_view
trimmed(std::string_view text)
{
	text.remove_prefix(std::min(text.find_first_not_of(" \t\r\n"), text.size()));
	return text.substr(0, text.find_last_not_of(" \t\r\n") + 1);
}

/* Remove the text up to the separator, and the separator too. */
std::string_view
take_until(std::string_view &text, char separator)
{
	const std::string_view head = text.substr(0, text.find(separator));

	text.remove_prefix(std::min(head.size() + 1, text.size()));
	return head;
}

bool
is_digits(std::string_view text)
{
	return !text.empty() && text.find_first_not_of("0123456789") == std::string_view::npos;
}

/* As JSON writes one, without an exponent. */
bool
is_number(std::string_view word)
{
	word.remove_prefix(word.starts_with('-'));

	const bool has_point = word.find('.') != std::string_view::npos;
	const std::string_view whole = take_until(word, '.');

	return is_digits(whole) && (whole[0] != '0' || whole.size() == 1) && (!has_point || is_digits(word));
}

/* 4711 is found as a number and in "order-4711", but not in "47110". */
std::string
predicate_for(std::string_view word)
{
	const bool is_value = is_number(word) || word == "true" || word == "false";
	std::string test = is_value ? fmt::format("@ == {} || @ like_regex ", word) : "@ like_regex ";

	append_json_string(test, is_digits(word) ? fmt::format("(?<![0-9]){}(?![0-9])", word) : std::string(word));
	return fmt::format("exists($.** ? ({}{}))", test, is_digits(word) ? "" : " flag \"iq\"");
}

void
set_once(OptionalText &criterion, std::string value, const char *name)
{
	if (criterion)
		throw UsageError(fmt::format("this search cannot be combined with --{}", name));
	criterion = std::move(value);
}

} // namespace

bool
is_uuid(std::string_view text)
{
	for (size_t i = 0; i < text.size(); i++)
		if (i == 8 || i == 13 || i == 18 || i == 23 ? text[i] != '-'
													: std::isxdigit(static_cast<unsigned char>(text[i])) == 0)
			return false;
	return text.size() == 36;
}

void
MessageSelection::add_states(std::string_view list)
{
	do
	{
		const std::string_view state = trimmed(take_until(list, ','));

		if (std::ranges::find(message_states, state) == std::end(message_states))
			throw UsageError(fmt::format("invalid state \"{}\"", state),
							 fmt::format("Valid states are {}.", fmt::join(message_states, ", ")));
		states.emplace_back(state);
	} while (!list.empty());
}

void
MessageSelection::add_search(std::string_view text)
{
	std::vector<std::string> predicates;

	text = trimmed(text);
	if (text.find_first_not_of("{}[] \t\r\n") == std::string_view::npos)
		throw UsageError("the text to search for is empty");
	if (text.starts_with('{') || (text.starts_with('[') && text.ends_with(']')))
		return set_once(containing, std::string(text), "containing");
	if (text.starts_with("$.") || text.starts_with("$[") || text.starts_with("exists($"))
		return set_once(matching, std::string(text), "matching");
	while (!(text = trimmed(text)).empty())
	{
		const bool is_quoted = text.starts_with('"');

		text.remove_prefix(is_quoted);
		if (const std::string_view word = take_until(text, is_quoted ? '"' : ' '); !word.empty())
			predicates.push_back(predicate_for(word));
	}
	if (predicates.empty())
		throw UsageError("the text to search for is empty");
	/* in the lax mode, each element of an array would be tested twice */
	set_once(matching, fmt::format("strict {}", fmt::join(predicates, " && ")), "matching");
}

bool
MessageSelection::has_state(std::string_view state) const
{
	return states.empty() || std::ranges::find(states, state) != states.end();
}

Statement
MessageSelection::content_arguments() const
{
	return Statement().named("containing", containing).named("headers", headers).named("matching", matching);
}

void
add_search_or_id(Connection &db, const OptionalText &queue, MessageSelection &selection, std::string_view text)
{
	std::string word(trimmed(text));

	word.erase(0, word.rfind(':') + 1); /* the id of a Django task is QUEUE:ID */
	/* messages often contain the uuids of other things; those of queen have version 7 */
	if (is_uuid(word) && word[14] == '7' && selection.ids.empty() && find_message(db, queue, word))
		selection.ids = {word};
	else
		selection.add_search(text);
}

} // namespace queen::cli::queries
