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
	size_t width;	 /* of most rows, up to their last value */
	size_t cells;	 /* of most rows, with the empty ones */
};

/* One that is not blank. */
struct SampleRow
{
	std::int64_t line; /* where it begins */
	std::vector<std::string> cells;
	size_t filled = 0; /* cells with something in them */
	size_t width = 0;  /* up to the last of those */
};

inline constexpr size_t most_sample_rows = 2000;

/* Unless it is blank, or only drawn. */
void add_sample_row(std::vector<SampleRow> &rows, std::int64_t line, const Cells &cells);

/* Nothing if this is no table. Throws if it can be read in two ways. */
std::optional<Layout> find_layout(const Reading &reading, const Sample &sample);

/* Its separator is 0. */
Layout layout_of_sheet(const Reading &reading, std::vector<SampleRow> rows);

} // namespace queen::cli

#endif
