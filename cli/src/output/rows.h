/*
 * rows.h: printing rows as a table, as NDJSON or as CSV.
 *
 * A table shows chosen columns for people. NDJSON and CSV have all columns under their SQL names, except those whose
 * names begin with an underscore: a statement adds such columns for the table or for the program itself.
 */
#ifndef QUEEN_CLI_OUTPUT_ROWS_H
#define QUEEN_CLI_OUTPUT_ROWS_H

#include <functional>

#include "command/command.h"
#include "output/table.h"

namespace queen::cli
{

enum class RowFormat
{
	table,
	ndjson,
	csv,
};

inline constexpr Option format_option = {
	"format", 0, "FORMAT", "table, ndjson or csv; by default a table on a terminal, and ndjson elsewhere"};

/* For a command that has format_option. Call it before connecting, since it checks the value. */
RowFormat row_format(const Arguments &arguments);

/* Prints each page at once, and keeps none. */
class RowPrinter
{
  public:
	explicit RowPrinter(RowFormat format, std::vector<Column> columns = {});

	/* All pages have the same columns, in the text format. Throws as write_output does. */
	void print(const Result &page, const std::function<bool(const Row &)> &wanted = {});
	void print(const Result &page, const std::vector<Row> &rows);

	/* For small pages: a table waits for more rows, so that a short list has one layout. The caller ends with flush. */
	void gather(const Result &page, const std::vector<Row> &rows);
	void flush();

	/* What print would write, for a download. */
	std::string text(const Result &page, const std::vector<Row> &rows);

	/* The rows so far. A table without rows prints nothing, so the caller says in a note that there are none. */
	std::int64_t count = 0;

  private:
	RowFormat format_;
	Table table_;
	bool has_begun_ = false;
	std::vector<Result> gathered_pages_;
	std::vector<Row> gathered_rows_;
	size_t gathered_bytes_ = 0;
	std::chrono::steady_clock::time_point gathered_since_;
};

void print_rows(RowFormat format, const Result &result, std::vector<Column> columns = {});

/* The same, but in place of a table each row is expanded. */
void print_records(RowFormat format, const Result &result, const std::vector<Column> &columns = {});

} // namespace queen::cli

#endif
