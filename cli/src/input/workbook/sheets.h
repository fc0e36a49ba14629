/*
 * sheets.h: the sheets of a workbook and their rows, whatever its format.
 */
#ifndef QUEEN_CLI_INPUT_WORKBOOK_SHEETS_H
#define QUEEN_CLI_INPUT_WORKBOOK_SHEETS_H

#include <vector>

#include "input/workbook/package.h"

namespace queen::cli
{

inline constexpr size_t most_sheet_columns = 1 << 14;
inline constexpr size_t most_sheet_rows = 1 << 24;

enum class CellFlaw
{
	none,
	error, /* such as #N/A */
	not_calculated,
	no_date,
	lost_digits,
};

struct SheetCell
{
	std::string text;
	CellFlaw flaw = CellFlaw::none;
};

/* It throws rather than grow beyond any real row, which a few bytes of an archive could ask for. */
class SheetRow
{
  public:
	explicit SheetRow(const Package &package) : package_(package)
	{
	}

	void begin(std::int64_t row_number, bool hidden);

	/* Adds to the text of a cell that is being read. */
	void append(std::string &text, std::string_view more) const;

	void set(size_t column, SheetCell cell);

	std::int64_t number = 0;
	bool is_hidden = false;
	bool has_totals = false;
	std::vector<SheetCell> cells; /* up to the last that is not empty */

  private:
	void check_size(size_t size) const;

	const Package &package_;
	size_t size_ = 0;
};

struct Sheet
{
	std::string name;
	bool is_hidden = false;
	bool is_empty = true;
};

class Workbook
{
  public:
	/* Gets the rows that are not empty. It may throw StopParsing. */
	using OnRow = std::function<void(const SheetRow &)>;

	virtual ~Workbook() = default;
	virtual void read(size_t sheet, const OnRow &on_row) const = 0;

	std::vector<Sheet> sheets;
};

/* Null if the package is something else. */
std::unique_ptr<Workbook> open_xlsx(const Package &package);
std::unique_ptr<Workbook> open_ods(const Package &package);

} // namespace queen::cli

#endif
