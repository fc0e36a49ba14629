/*
 * workbook.cpp: runs workbook.py, and passes the rows that it prints on to a table. See messages.h.
 */
#include <fmt/format.h>

#include <cstdlib>

#include "base/json_parts.h"
#include "input/table.h"

namespace queen::cli
{

namespace
{

struct SheetRow
{
	std::int64_t line;
	std::vector<std::string> cells;
	std::optional<Error> fault;
};

std::optional<SheetRow>
next_sheet_row(Reading &reading)
{
	while (const auto line = reading.in.next_line())
	{
		const JsonParts record(line->text);
		const std::string error = record["error"].text();
		SheetRow row = {record["line"].integer()};

		if (!record["kind"].is_null())
			reading.kind = record["kind"].text();
		else if (!record["note"].is_null())
			reading.notes.push_back(record["note"].text());
		else if (row.line == 0)
			throw Error(reading.in.bytes.name + " " + error, record["hint"].text());
		if (row.line == 0)
			continue;
		for (const JsonPart &cell : record.list("cells"))
			if (row.cells.emplace_back(cell.text()).find('\0') != std::string::npos)
				row.fault = reading.in.error_at(row.line, "PostgreSQL cannot store the zero byte in this row");
		if (!error.empty())
			row.fault = reading.in.error_at(row.line, error, record["hint"].text());
		return row;
	}
	return std::nullopt;
}

} // namespace

void
read_workbook(Reading &reading)
{
	const ReadOptions &options = reading.options;
	const char *const python = std::getenv("QUEEN_PYTHON");
	std::vector<std::string> command = {python != nullptr && *python != 0 ? python : "/usr/bin/python3", "-I", "-c",
										workbook_script, options.sheet.value_or("")};
	std::vector<SheetRow> first_rows;
	std::vector<SampleRow> sample;
	std::optional<SheetRow> row;
	size_t size = 0;

	if (options.root ||
		(options.kind != InputKind::unknown && options.kind != InputKind::workbook && options.kind != InputKind::csv))
		throw Error(reading.in.bytes.name + " is a workbook or another zip archive",
					fmt::format("Leave out {} to send a workbook's rows.", options.root ? "--root" : "--input"));
	command.insert(command.end(), options.accepted.begin(), options.accepted.end());
	reading.in.bytes.pipe_through(command, "python3-openpyxl, or set QUEEN_PYTHON to a Python that has openpyxl");
	while (sample.size() < most_sample_rows && size < longest_row && (row = next_sheet_row(reading)))
	{
		add_sample_row(sample, row->line, {row->cells.begin(), row->cells.end()});
		for (const std::string &cell : row->cells)
			size += sizeof(std::string) + cell.size();
		first_rows.push_back(std::move(*row));
	}
	if (sample.empty() && !row)
		return;

	TableReader table(reading, sample, true);
	const auto pass_on = [&](SheetRow &next) {
		if (next.line <= table.header_line)
			return;
		if (next.fault)
			return reading.refuse(*next.fault);
		next.cells.resize(std::max(next.cells.size(), table.header.size()));
		table.add(next.line, next.line, {next.cells.begin(), next.cells.end()});
	};

	std::ranges::for_each(first_rows, pass_on);
	while ((row = next_sheet_row(reading)))
		pass_on(*row);
	table.finish();
}

} // namespace queen::cli
