/*
 * csv_rows.h: the cells of a table's rows, as libcsv finds them.
 */
#ifndef QUEEN_CLI_INPUT_CSV_ROWS_H
#define QUEEN_CLI_INPUT_CSV_ROWS_H

#include <csv.h>

#include <string>
#include <string_view>
#include <vector>

#include "input/cells.h"

namespace queen::cli
{

struct Dialect
{
	char separator;
	bool has_quotes = true;
	bool is_spaced = false;	  /* spaces around cells are not part of them */
	bool is_aligned = false;  /* psql's table of one column */
	bool has_escapes = false; /* COPY's text format */
};

/* A null of COPY is this very string. An equal one elsewhere is text. */
inline constexpr char null_cell[] = "\\N";

inline bool
is_null(std::string_view cell)
{
	return cell.data() == null_cell;
}

/* The length of the first line with its CR, LF or CRLF; npos if it has no end. line_end is the more usual one. */
size_t length_of_line(std::string_view text, char line_end);

class RowParser
{
  public:
	enum class State
	{
		row,		/* is complete */
		in_quotes,	/* it goes on in the next line */
		stray_text, /* follows a closing quote; the row is given up */
		bad_escape, /* one that COPY does not write; likewise */
	};

	RowParser(Dialect dialect, bool is_strict);
	RowParser(const RowParser &) = delete;
	RowParser &operator=(const RowParser &) = delete;
	~RowParser();

	/* One line. It may lack its end if it is the last. */
	State feed(std::string_view line);

	/* Of the last complete row. */
	Cells cells;

  private:
	size_t parse(std::string_view text);
	State split_escaped(std::string_view line);

	csv_parser parser_ = {};
	const Dialect dialect_;
	const bool is_strict_;
	State state_ = State::row;
	bool is_out_of_memory_ = false; /* no exception may pass through libcsv */
	std::string text_;
	std::vector<size_t> ends_;
};

} // namespace queen::cli

#endif
