/*
 * csv_rows.h: the cells of a table's rows, as libcsv finds them.
 */
#ifndef QUEEN_CLI_INPUT_CSV_ROWS_H
#define QUEEN_CLI_INPUT_CSV_ROWS_H

#include <csv.h>

#include "input/table.h"

namespace queen::cli
{

struct Dialect
{
	char separator;
	bool has_quotes = true;
	bool has_escapes = false; /* COPY's text format */
	bool is_spaced = false;	  /* spaces around cells are not part of them */
};

class RowParser
{
  public:
	explicit RowParser(Dialect dialect);
	RowParser(const RowParser &) = delete;
	RowParser &operator=(const RowParser &) = delete;
	~RowParser();

	/* Takes a line with its end, which the last may lack. Returns false if a quoted cell goes on in the next. */
	bool feed(std::string_view line);

	/* Of the last complete row. */
	Cells cells;
	bool is_bad = false; /* text follows a closing quote, or COPY writes no such escape */

  private:
	size_t parse(std::string_view text);
	void unescape();

	csv_parser parser_ = {};
	const Dialect dialect_;
	bool is_complete_ = true;
	bool is_out_of_memory_ = false; /* no exception may pass through libcsv */
	std::vector<std::string> texts_;
	size_t count_ = 0;
};

} // namespace queen::cli

#endif
