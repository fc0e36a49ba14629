/*
 * selection.cpp: from what people type to the criteria of a search. See messages.h.
 */
#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>

#include "base/text.h"
#include "base/json_parts.h"
#include "queries/messages.h"

namespace queen::cli::queries
{

namespace
{

constexpr size_t deepest_search = 32;

/* Remove the text up to the separator, and the separator too. */
std::string_view
take_until(std::string_view &text, char separator)
{
	const std::string_view head = text.substr(0, text.find(separator));

	text.remove_prefix(std::min(head.size() + 1, text.size()));
	return head;
}

void
set_once(OptionalText &criterion, std::string value, const char *name)
{
	if (criterion)
		throw UsageError(fmt::format("this search cannot be combined with --{}", name));
	criterion = std::move(value);
}

} // namespace

std::string
keyword_of(std::string_view typed)
{
	return lower_case(without_blanks(typed));
}

void
MessageSelection::add_states(std::string_view list)
{
	do
	{
		const std::string state = keyword_of(take_until(list, ','));

		if (std::ranges::find(message_states, state) == std::end(message_states))
			throw UsageError(fmt::format("invalid state \"{}\"", state),
							 fmt::format("Valid states are {}.", fmt::join(message_states, ", ")));
		states.emplace_back(state);
	} while (!list.empty());
}

void
MessageSelection::add_search(const Connection &db, std::string_view text)
{
	const SearchKind kind = kind_of_search(text);

	if (kind == SearchKind::json && !matching && is_json_within(text, deepest_search))
		matching = predicate_for_json(without_blanks(text));
	else if (kind == SearchKind::json)
		set_once(containing, std::string(text), "containing");
	else
		set_once(matching,
				 kind == SearchKind::words ? predicate_for_words(text, db.server_encoding()) : std::string(text),
				 "matching");
}

bool
MessageSelection::has_short_id() const
{
	return ids.size() == 1 && is_short_id(ids[0]);
}

bool
MessageSelection::has_state(std::string_view state) const
{
	return states.empty() || std::ranges::find(states, state) != states.end();
}

Statement
MessageSelection::content_arguments() const
{
	Statement arguments = Statement(", containing => $1, matching => $2, error => $3", containing, matching,
									any_case ? OptionalText() : error);
	std::string members;

	if (type == no_type)
		members += ", \"queen_type\": false";
	else if (type)
		append_json_string(members += ", \"queen_type\": ", *type);
	if (cause == any_cause)
		members += ", \"queen_cause\": true";
	else if (cause)
		append_json_string(members += ", \"queen_cause\": ", *cause);
	if (error && any_case)
		append_json_string(members += ", \"queen_error\": ", *error);
	if (as_of)
		append_json_string(members += ", \"queen_as_of\": ", *as_of);
	if (is_in_flow)
		members += ", \"queen_in_flow\": true";
	if (has_short_id())
		append_json_string(members += ", \"queen_id_suffix\": ", ids[0]);
	if (members.empty())
		return arguments.named("headers", headers);
	arguments.sql(", headers => ");
	if (headers)
		arguments.sql("$1::jsonb || ", *headers);
	return arguments.value("{" + members.substr(2) + "}");
}

MessageSelection
content_selection(const Connection &db, const std::map<std::string, std::string> &parameters)
{
	const auto given = [&](const char *name) {
		return parameters.contains(name) ? OptionalText(parameters.at(name)) : std::nullopt;
	};
	MessageSelection selection = {.error = given("error"),
								  .containing = given("containing"),
								  .headers = given("headers"),
								  .matching = given("matching"),
								  .type = given("type"),
								  .any_case = given("any_case") == "yes",
								  .as_of = given("as_of"),
								  .is_in_flow = parameters.contains("in_flow")};

	if (const OptionalText text = given("search"))
		selection.add_search(db, *text);
	return selection;
}

void
add_search_or_id(Connection &db, const OptionalText &queue, MessageSelection &selection, std::string_view text)
{
	std::string word(without_blanks(text));

	word.erase(0, word.rfind(':') + 1); /* the id of a Django task is QUEUE:ID */
	/* messages often contain the uuids of other things; those of queen have version 7 */
	if (is_uuid(word) && word[14] == '7' && selection.ids.empty() && find_message(db, queue, word))
		selection.ids = {word};
	else
		selection.add_search(db, text);
}

} // namespace queen::cli::queries
