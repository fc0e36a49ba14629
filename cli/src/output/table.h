/*
 * table.h: rows for people to read, as an aligned table or as one expanded record.
 */
#ifndef QUEEN_CLI_OUTPUT_TABLE_H
#define QUEEN_CLI_OUTPUT_TABLE_H

#include "db/result.h"

namespace queen::cli
{

enum class Show
{
	by_type, /* integers are counts; text and JSON may be cut */
	whole,	 /* as it is and never cut, because people copy it: a name, an offset, a pid */
	state,	 /* a word such as ready, dead or error, in its colour */
	seconds, /* a number as a duration */
	age,	 /* a time as "3m ago" or "in 2h" */
	error,	 /* without its stack trace */
	id,		 /* a uuid, which becomes a short id if texts would otherwise be unreadable */
};

enum class Keep
{
	always,
	if_used, /* only if a row has more than null, 0, false or an empty text */
	if_room, /* the same, and given up on a narrow terminal, the last one first */
};

struct Column
{
	std::string name;
	Show show = Show::by_type;
	Keep keep = Keep::always;
	std::string title = {}; /* if not the name */
};

/* Later pages follow the layout of the earlier ones as far as they fit it. */
class Table
{
  public:
	/* Columns that the rows lack are passed over. Without any, all are shown. */
	explicit Table(std::vector<Column> columns);

	std::string page(const Result &result, const std::vector<Row> &rows);

  private:
	std::vector<size_t> layout(const Result &result) const;

	std::vector<Column> columns_;
	std::vector<size_t> wanted_; /* the width of the widest cell so far; 0 while the column is hidden */
	std::vector<size_t> widths_; /* as last printed */
};

/* A line for each column that is not null. Nothing is cut. */
std::string expanded(const Result &result, const Row &row, std::vector<Column> columns);

} // namespace queen::cli

#endif
