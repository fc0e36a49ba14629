/*
 * layout.h: finding out whether the input is a table, what separates its columns, and where their names are.
 */
#ifndef QUEEN_CLI_INPUT_LAYOUT_H
#define QUEEN_CLI_INPUT_LAYOUT_H

#include "input/csv_rows.h"
#include "input/sample.h"

namespace queen::cli
{

inline constexpr std::pair<const char *, char> usual_separators[] = {
	{"comma", ','}, {"semicolon", ';'}, {"tab", '\t'}, {"pipe", '|'}};

/* Null for an unusual one. */
const char *name_of_separator(char separator);

struct Layout
{
	Dialect dialect;
	std::int64_t first_line; /* of the names, or else of the rows */
	bool has_names;
	bool has_titles; /* something is above the names */
	size_t width;	 /* of most rows */
};

/* Nothing if this is no table. Throws if it can be read in two ways. */
std::optional<Layout> find_layout(const Reading &reading, const Sample &sample);

/* The dashes below the names, as psql and Markdown draw them. */
bool is_rule(const std::vector<std::string_view> &cells);

/* "(3 rows)", which psql and sqlcmd print below a table. */
bool is_row_count(const std::vector<std::string_view> &cells);

/* A column's name with single spaces for all its white space. */
std::string clean_name(std::string_view cell);

} // namespace queen::cli

#endif
