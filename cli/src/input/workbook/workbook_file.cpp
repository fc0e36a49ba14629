/*
 * workbook_file.cpp: chooses a sheet, and passes its rows on to a table. See workbook_file.h.
 */
#include "input/workbook/workbook_file.h"

#include <fmt/format.h>

#include <algorithm>

#include "base/signals.h"
#include "input/table_reader.h"
#include "input/words.h"
#include "input/workbook/sheets.h"
#include "input/workbook/values.h"

namespace queen::cli
{

namespace
{

using namespace std::string_view_literals;

constexpr std::string_view compound_file_magic = "\xd0\xcf\x11\xe0";

/* Excel wraps an encrypted xlsx in the container of xls, whose directory may be anywhere. */
Error
compound_file_error(Stream &in)
{
	constexpr std::string_view entry = "E\0n\0c\0r\0y\0p\0t\0e\0d\0P\0a\0c\0k\0a\0g\0e\0"sv;

	do
	{
		if (in.window().find(entry) != std::string_view::npos)
			return Error(in.bytes.name + " is an encrypted workbook", "Save a copy without a password.");
		in.consume(in.window().size() - std::min(in.window().size(), entry.size()));
	} while (in.more());
	return Error(in.bytes.name + " is an old Excel workbook (xls)", "Save it as xlsx, or the sheet as CSV (UTF-8).");
}

std::string
list_of_sheets(const std::vector<Sheet> &sheets)
{
	std::vector<std::string> names;

	for (const Sheet &sheet : sheets)
		names.push_back(fmt::format("{} \"{}\"{}{}", names.size() + 1, sheet.name, sheet.is_hidden ? " (hidden)" : "",
									sheet.is_empty ? " (empty)" : ""));
	return "Say --sheet with a name or a number: " + listed(names, 50) + ".";
}

size_t
choose_sheet(Reading &reading, const std::vector<Sheet> &sheets)
{
	const std::string &file = reading.in.bytes.name;
	std::vector<size_t> visible;
	std::vector<std::string> hidden;

	if (const std::optional<std::string> &wanted = reading.options.sheet)
	{
		auto found = std::ranges::find(sheets, *wanted, &Sheet::name);

		if (found == sheets.end())
			found = std::ranges::find(sheets, in_lower_case(trimmed(*wanted)),
									  [](const Sheet &sheet) { return in_lower_case(trimmed(sheet.name)); });
		if (found != sheets.end())
			return found - sheets.begin();
		if (const size_t number = ordinal_of(*wanted); number >= 1 && number <= sheets.size())
			return number - 1;
		throw Error(fmt::format("--sheet {}: {} has no such sheet", *wanted, file), list_of_sheets(sheets));
	}
	for (size_t i = 0; i < sheets.size(); i++)
		if (!sheets[i].is_empty && sheets[i].is_hidden)
			hidden.push_back(sheets[i].name);
		else if (!sheets[i].is_empty)
			visible.push_back(i);
	if (visible.size() > 1 || (visible.empty() && !hidden.empty()))
		throw Error("which sheet of " + file + " has the messages?", list_of_sheets(sheets));
	if (!hidden.empty())
		reading.notes.push_back("hidden sheets are left out: " + listed(hidden));
	return visible.empty() ? 0 : visible[0];
}

std::optional<Error>
fault_of(const Reading &reading, const SheetRow &row, size_t column)
{
	const Accepted &accepted = reading.options.accepted;
	const SheetCell &cell = row.cells[column];
	const auto error = [&](const std::string &what, const char *hint) {
		return reading.in.error_at(row.number, fmt::format("cell {}{} {}", column_letters(column), row.number, what),
								   hint);
	};

	if (cell.text.find('\0') != std::string::npos)
		return error("has a zero byte, which PostgreSQL cannot store", "");
	if (cell.flaw == CellFlaw::lost_digits && !accepted.rounded_numbers)
		return error("has the number " + cell.text + ", of which a spreadsheet keeps only 15 digits",
					 "Enter long ids as text. Say --accept rounded-numbers to send such numbers as they are.");
	if (accepted.cell_errors)
		return std::nullopt;
	if (cell.flaw == CellFlaw::error)
		return error("has the error " + excerpt(cell.text),
					 "Say --accept cell-errors to send errors as text, or --skip-bad to leave such rows out.");
	if (cell.flaw == CellFlaw::not_calculated)
		return error(
			"has a formula that was never calculated",
			"Open the workbook in a spreadsheet, recalculate it and save it. With --accept cell-errors, such cells are empty or 0.");
	if (cell.flaw == CellFlaw::no_date)
		return error("is formatted as a date, but " + excerpt(cell.text) + " is not a valid date",
					 "Say --accept cell-errors to send the number, or --skip-bad to leave such rows out.");
	return std::nullopt;
}

void
view_cells(const SheetRow &row, Cells &cells)
{
	cells.clear();
	for (const SheetCell &cell : row.cells)
		cells.push_back(cell.text);
}

Layout
sample_sheet(const Reading &reading, const Workbook &workbook, size_t sheet)
{
	std::vector<SampleRow> rows;
	Cells cells;
	size_t size = 0;

	workbook.read(sheet, [&](const SheetRow &row) {
		view_cells(row, cells);
		add_sample_row(rows, row.number, cells);
		for (const std::string_view cell : cells)
			size += cell.size() + 1;
		if (rows.size() == most_sample_rows || (size > sample_size && !rows.empty()))
			throw StopParsing();
	});
	return layout_of_sheet(reading, std::move(rows));
}

void
read_sheet(Reading &reading, const Workbook &workbook, size_t sheet)
{
	const Layout layout = sample_sheet(reading, workbook, sheet);
	TableReader table(reading, layout);
	Cells cells;

	workbook.read(sheet, [&](const SheetRow &row) {
		std::optional<Error> fault;

		check_for_stop();
		if (row.number < layout.first_line)
			return;
		if (row.is_hidden && !reading.options.accepted.hidden_rows && !table.awaits_names())
			fault =
				reading.in.error_at(row.number, "the row is hidden or filtered out",
									"Say --accept hidden-rows to send such rows too, or --skip-bad to leave them out.");
		if (row.has_totals && !reading.options.accepted.totals && !table.awaits_names())
		{
			table.refuse_footers();
			fault = reading.in.error_at(row.number, "the row has a formula that sums up other rows",
										"Say --accept totals to send such rows too, or --skip-bad to leave them out.");
		}
		for (size_t i = 0; i < row.cells.size() && !fault; i++)
			fault = fault_of(reading, row, i);
		if (fault)
			return table.refuse(*fault);
		view_cells(row, cells);
		cells.resize(std::max(cells.size(), table.width()));
		table.add(row.number, row.number, cells);
	});
	table.finish();
}

} // namespace

bool
may_be_workbook(std::string_view start)
{
	return start.starts_with("PK\x03\x04") || start.starts_with(compound_file_magic);
}

void
read_workbook(Reading &reading)
{
	const ReadOptions &options = reading.options;
	std::string &name = reading.in.bytes.name;

	if (reading.in.window().starts_with(compound_file_magic))
		throw compound_file_error(reading.in);

	const Package package(reading.in);
	std::unique_ptr<Workbook> workbook = open_xlsx(package);

	if (!workbook)
		workbook = open_ods(package);
	if (!workbook || workbook->sheets.empty())
		throw Error(name + " is a zip archive, but not a workbook",
					"Unpack it, as with \"unzip -p\", or say --input bytes to send it as one message.");
	if (options.root ||
		(options.kind != InputKind::unknown && options.kind != InputKind::workbook && options.kind != InputKind::csv))
		throw Error(name + " is a workbook",
					fmt::format("Leave out {} to send its rows.", options.root ? "--root" : "--input"));

	const size_t sheet = choose_sheet(reading, workbook->sheets);

	reading.kind = "the sheet \"" + workbook->sheets[sheet].name + "\" of a workbook";
	if (!workbook->sheets[sheet].is_empty)
		read_sheet(reading, *workbook, sheet);
}

} // namespace queen::cli
