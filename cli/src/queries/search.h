/*
 * search.h: from the words that people search for to a jsonpath. docs/reference/cli.md has the syntax.
 *
 * The server evaluates it, so a list and the change of what it shows select by the same rule.
 */
#ifndef QUEEN_CLI_QUERIES_SEARCH_H
#define QUEEN_CLI_QUERIES_SEARCH_H

#include <string>
#include <string_view>

namespace queen::cli::queries
{

enum class SearchKind
{
	words,
	json,
	jsonpath,
};

/* Throws UsageError for a text that would select everything. */
SearchKind kind_of_search(std::string_view text);

/* It also tests $queen_type and $queen_id. */
std::string predicate_for_words(std::string_view text, std::string_view server_encoding);

/* As @>, for the message or for a framework job's arguments as lists show them. The JSON must be valid. */
std::string predicate_for_json(std::string_view json);

/* The same search, with a * before and after each word. */
std::string as_substrings(std::string_view text);

bool is_uuid(std::string_view text);

/* Ids begin with their time, so their ends tell them apart. */
std::string short_id(std::string_view id);
bool is_short_id(std::string_view text);

} // namespace queen::cli::queries

#endif
