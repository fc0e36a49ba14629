/*
 * table_reader.h: the rows of a file or a sheet as messages. Each becomes a JSON object with the names of the columns.
 */
#ifndef QUEEN_CLI_INPUT_TABLE_READER_H
#define QUEEN_CLI_INPUT_TABLE_READER_H

#include "input/column_sum.h"
#include "input/layout.h"

namespace queen::cli
{

class TableReader
{
  public:
	TableReader(Reading &reading, const Layout &layout);

	/* Each row from the layout's first line on goes to one of these. */
	void add(std::int64_t line, std::int64_t last_line, const Cells &cells);
	void refuse(const Error &fault);

	/* For rows that look like totals or footnotes, once it is clear that no message follows. */
	void refuse_footers();

	void finish();

	bool awaits_names() const;
	size_t width() const;

	bool may_be_cut_off = false; /* the next row lacks its line break */

  private:
	struct Column
	{
		std::string cell; /* of the row of names, as it is */
		std::string name;
		std::string label = {}; /* the name in JSON, with its colon */
		ColumnSum sum = {};
	};

	/* Rows that deserve a note. */
	struct Oddity
	{
		void add(std::int64_t line);

		const char *what;
		std::int64_t count = 0;
		std::int64_t first_line = 0;
	};

	/* A row that is a message only if others follow. */
	struct Footer
	{
		std::int64_t line;
		std::vector<std::string> cells;
		const char *what;
	};

	void name_columns(const Cells &cells);
	size_t column_of(const Field &field) const;
	bool repeats_the_names(const Cells &cells) const;
	bool begins_another_table(const Cells &cells, bool follows_gap) const;
	bool has_a_sum(const Cells &cells) const;
	bool looks_like_totals(const Cells &cells) const;
	void check_row_count(std::int64_t line, std::string_view count);
	const char *kind_of_footer(const Cells &cells, bool follows_gap) const;
	void take_footers();
	std::optional<Error> check_width(std::int64_t line, const Cells &cells);
	void take_row(std::int64_t line, const Cells &cells);
	std::string to_send_all() const;

	Reading &reading_;
	const Stream &in_;
	const Layout layout_;
	Message message_;
	std::string json_;
	std::vector<Column> columns_;
	size_t header_cells_ = 0; /* with the empty ones at the end */
	std::vector<size_t> field_columns_;
	std::int64_t last_line_ = 0;
	std::int64_t rows_ = 0; /* since the last line that counted them */
	std::ptrdiff_t most_leading_blanks_ = 0;
	bool has_adjacent_rows_ = false; /* blank lines mean nothing if each row follows one */
	std::vector<Footer> footers_;
	size_t footers_size_ = 0;
	bool ends_with_footer_ = false;
	bool ends_with_bare_numbers_ = false;
	Oddity short_ = {"with fewer cells than there are columns"};
	Oddity long_ = {"with more cells than there are columns; the rest is called \"column N\""};
	Oddity repeated_ = {"with the column names once more; left out"};
	Oddity drawn_ = {"with only dashes, or the number of rows; left out"};
};

} // namespace queen::cli

#endif
