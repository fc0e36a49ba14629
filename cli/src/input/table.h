/*
 * table.h: the rows of a file or a sheet as messages. Each becomes a JSON object with the names of the columns.
 *
 * The header is the first row of full width. The other tests of rows only decide when to stop and ask.
 */
#ifndef QUEEN_CLI_INPUT_TABLE_H
#define QUEEN_CLI_INPUT_TABLE_H

#include <algorithm>
#include <map>
#include <span>

#include "input/messages.h"

namespace queen::cli
{

using Cells = std::vector<std::string_view>;

/* A null of COPY is this very string. An equal one elsewhere is text. */
inline constexpr char null_cell[] = "\\N";

inline constexpr size_t most_sample_rows = 2000;

/* One that is not blank. */
struct SampleRow
{
	std::int64_t line; /* where it begins */
	std::vector<std::string> cells;
	size_t size = cells.size();
	size_t filled = 0; /* cells with something in them */
	size_t width = 0;  /* up to the last of those */
};

using SampleRows = std::span<const SampleRow>;

/* Unless it is blank, or a decoration. */
void add_sample_row(std::vector<SampleRow> &rows, std::int64_t line, const Cells &cells);

/* The measure that most rows have, and the greater of two that are equally usual. 0 without rows. */
size_t most_usual(SampleRows rows, size_t SampleRow::*measure);

/* The rows from the first one of full width on. There must be a row. */
SampleRows without_titles(SampleRows rows);

/* Does the first row have a field that the user has named, a usual name, or text above values? */
bool begins_with_names(SampleRows rows, const ReadOptions &options);

/* Null if the table has none. Throws if the rule may be wrong, unless --header-line decides. */
const SampleRow *find_header(const Reading &reading, SampleRows rows);

/* A few words, and perhaps a unit. */
bool is_plain_name(std::string_view cell);

/* The dashes below the names, or the "(3 rows)" at the end, as psql, sqlcmd and Markdown write them. */
bool is_decoration(const Cells &cells);

/* A column's name with single spaces for all its white space. */
std::string clean_name(std::string_view cell);

class TableReader
{
  public:
	/* The rows of a sheet have no fixed width. */
	TableReader(Reading &reading, SampleRows sample, bool is_sheet);

	/* Each row below header_line goes here, or to the reading's refuse. */
	void add(std::int64_t line, std::int64_t last_line, const Cells &cells);

	void finish();

	std::int64_t header_line = 0;
	std::vector<std::string> header; /* its cells as they are; one for each column, even without a header */

  private:
	void name_columns();
	size_t column_of(const Field &field) const;
	bool is_another_header(const Cells &cells, bool follows_gap) const;
	bool is_footer(const Cells &cells, bool follows_gap) const;
	void take_row(std::int64_t line, const Cells &cells);

	Reading &reading_;
	const Stream &in_;
	std::string to_send_all_; /* a hint */
	Message message_;
	std::string json_;
	std::vector<std::string> labels_; /* the names in JSON, with their colons */
	size_t header_size_ = SIZE_MAX;	  /* with the empty cells at its end */
	size_t usual_size_ = 0;
	std::vector<size_t> field_columns_;
	std::int64_t last_line_ = 0;
	std::int64_t rows_ = 0; /* since the last line that counted them */
	std::ptrdiff_t most_leading_blanks_ = 0;
	bool has_adjacent_rows_ = false; /* blank lines mean nothing if each row follows one */
	std::vector<SampleRow> footers_; /* they are messages only if others follow */
};

} // namespace queen::cli

#endif
