/*
 * sheets.cpp: a row of a sheet. See sheets.h.
 */
#include "input/workbook/sheets.h"

#include <fmt/format.h>

#include "input/messages.h"

namespace queen::cli
{

void
SheetRow::begin(std::int64_t row_number, bool hidden)
{
	number = row_number;
	is_hidden = hidden;
	has_totals = false;
	cells.clear();
	size_ = 0;
}

void
SheetRow::check_size(size_t size) const
{
	if (size > longest_row)
		throw Error(fmt::format("{}, line {}: the row is larger than {} MB", package_.name, number, longest_row >> 20));
}

void
SheetRow::append(std::string &text, std::string_view more) const
{
	check_size(size_ + text.size() + more.size());
	text += more;
}

void
SheetRow::set(size_t column, SheetCell cell)
{
	if (cell.text.empty() && cell.flaw == CellFlaw::none)
		return;
	if (column >= most_sheet_columns)
		throw package_.damage(fmt::format("Row {} has more than {} columns.", number, most_sheet_columns));
	check_size(size_ += cell.text.size());
	if (column >= cells.size())
		cells.resize(column + 1);
	cells[column] = std::move(cell);
}

} // namespace queen::cli
