/*
 * header.cpp: which of a table's first rows has the names of its columns. See table.h.
 */
#include <fmt/format.h>

#include "base/text.h"
#include "input/table.h"
#include "input/words.h"

namespace queen::cli
{

namespace
{

/* A number, an amount, a date, an address or a long hexadecimal id. No column is called so. */
bool
is_value(std::string_view cell)
{
	return (cell.find_first_of(digits) <= 4 &&
			cell.find_first_not_of("0123456789.,:/'+-()%eETZ $€£\u00a0\u202f") == cell.npos &&
			!is_one_of(cell[0], "eETZ")) ||
		   cell.find("://") != cell.npos || cell.find('.', cell.find('@', 1)) != cell.npos ||
		   (cell.size() >= 24 && cell.find_first_not_of("0123456789abcdefABCDEF-") == cell.npos);
}

bool
is_missing(std::string_view cell)
{
	return is_blank(cell) || is_among(lower_case(without_blanks(cell)), "- ? \\n #n/a n/a na nan none null unknown");
}

/* Its last word is typical, as in "email" or "customerId". */
bool
is_usual_name(std::string_view name)
{
	constexpr std::string_view words =
		"?column? account address amount city code country customer date domain email emails file filename hash host id "
		"ids key login mail name names number path phone price ref sku status title token type url urls user username uuid value";

	name = without_blanks(name);
	return is_among(lower_case(name.substr(name.find_last_of(" _-.") + 1)), words) || name.ends_with("Id") ||
		   name.ends_with("ID");
}

/* Does the test hold for a cell of the first row, and the next few below it? Repeated headers do not count. */
template <typename Test>
bool
any_column(SampleRows rows, Test test)
{
	for (size_t i = 0; i < rows[0].size; i++)
	{
		Cells below;

		for (const SampleRow &row : rows.first(std::min<size_t>(rows.size(), 20)).subspan(1))
			if (i < row.size && !is_missing(row.cells[i]) && row.cells != rows[0].cells)
				below.push_back(row.cells[i]);
		if (!is_missing(rows[0].cells[i]) && test(rows[0].cells[i], below))
			return true;
	}
	return false;
}

bool
is_text_above_values(std::string_view cell, const Cells &below)
{
	return !is_value(cell) && !below.empty() && std::ranges::all_of(below, is_value);
}

/* As "17", "paid", "ORD-17" and "a3f9c1e" are like what follows them, and "address2" is not. */
bool
is_like_cells_below(std::string_view cell, const Cells &below)
{
	const auto stem = [](std::string_view text) { return text.substr(0, text.find_last_not_of(digits) + 1); };
	const auto is_alike = [&](std::string_view other) {
		return other == cell ||
			   (has_digit(cell) && has_digit(other) && (has_digit(stem(cell)) || stem(cell) == stem(other)));
	};

	return is_value(cell) || (!is_usual_name(cell) && std::ranges::any_of(below, is_alike));
}

/* A number may as well mean a position. */
bool
has_field(const SampleRow &row, const ReadOptions &options)
{
	for (const Field &field : options.fields)
		for (const std::string &cell : row.cells)
			if (ordinal_of(field.name) == 0 && lower_case(clean_name(cell)) == lower_case(clean_name(field.name)))
				return true;
	return false;
}

void
check_header(const Reading &reading, SampleRows table, const SampleRow *above)
{
	const ReadOptions &options = reading.options;
	const SampleRow &names = table[0];
	const bool is_evident = begins_with_names(table, options);
	/* COPY writes no names unless it is told to, and a list of ids often has none */
	const bool may_lack_names = options.kind == InputKind::copy ||
								(names.filled == 1 && (options.kind == InputKind::unknown ||
													   names.cells[0].find_first_not_of("abcdefghijklmnopqrstuvwxyz_ ",
																						1) != std::string::npos));
	const auto ask = [&](const SampleRow &row, const char *question, const char *hint) {
		const std::vector cells(std::ranges::find_if_not(row.cells, is_blank), row.cells.end());

		throw reading.in.error_at(row.line, fmt::format("{}: {}?", question, listed(cells, 5)),
								  fmt::format(fmt::runtime(hint), names.line, row.line));
	};

	if (above != nullptr && !is_evident && (above->line + 1 == names.line || above->filled > 1))
		ask(*above, "is this a title, or are these the names of the columns",
			"Say --header-line {0} if it is a title, --header-line {1} if they are names, or --separator tab if there is only one column.");
	/* a spreadsheet may have opened the file with the wrong separator, and saved it */
	if ((names.filled == 1 && options.separator == 0 &&
		 std::min(names.cells[0].find_first_of(",;\t|^~\x01\x1f"), without_blanks(names.cells[0]).find("  ")) !=
			 std::string::npos) ||
		(names.cells[0].starts_with('\'') && options.has_quotes))
		ask(names, "is this the whole name of a column",
			"Say --header-line {0} if it is. Otherwise name the character between the columns with --separator, and put only double quotes around cells.");
	if (!has_field(names, options) && !any_column(table, is_text_above_values) &&
		(any_column(table, is_like_cells_below) || (!is_evident && may_lack_names)))
		ask(names, "are these the names of the columns, or is it the first message",
			"Say --header-line {0} if they are names, or --header-line 0 if there are none.");
	if (table.size() > 2 && table[1].cells != names.cells && std::ranges::none_of(table[1].cells, has_digit) &&
		any_column(table.subspan(1), is_text_above_values))
		ask(table[1], "are these units or names, or is it the first message",
			"Say --header-line {0} if it is a message, or --header-line {1} if they are the column names. To leave it out, say --header-line {0} --resume-after 1.");
	/* pairs of label and value may stand above a table that is no wider */
	for (size_t i = 2; i < std::min<size_t>(table.size(), 20); i++)
		if (table[i].line > table[i - 1].line + 1 && table[i].filled > 1 && table[i].cells != names.cells &&
			std::ranges::none_of(table[i].cells, has_digit) && any_column(table.subspan(i), is_text_above_values))
			ask(table[i], "does the table begin only here",
				"Say --header-line {1} if it does, or --header-line {0} to send all rows.");
}

} // namespace

bool
is_plain_name(std::string_view cell)
{
	const auto is_letter = [](unsigned char byte) { return byte > 0x7f || std::isalpha(byte) != 0 || byte == '_'; };

	cell = without_blanks(cell);
	return !cell.empty() && is_letter(cell[0]) && std::ranges::count(cell, ' ') <= 4 &&
		   std::ranges::all_of(cell,
							   [&](char byte) { return is_letter(byte) || is_one_of(byte, "0123456789#%$-./ ()[]"); });
}

bool
is_decoration(const Cells &cells)
{
	if (cells.size() == 1 && cells[0].starts_with('(') && has_digit(cells[0].substr(1, 1)))
		return cells[0].ends_with(" row)") || cells[0].ends_with(" rows)") || cells[0].ends_with(" affected)");
	return std::ranges::all_of(cells,
							   [](std::string_view cell) { return cell.find_first_not_of("-+: ") == cell.npos; }) &&
		   std::ranges::any_of(cells, [](std::string_view cell) { return cell.find("---") != cell.npos; });
}

void
add_sample_row(std::vector<SampleRow> &rows, std::int64_t line, const Cells &cells)
{
	SampleRow row = {line, {cells.begin(), cells.end()}};

	row.filled = cells.size() - std::ranges::count_if(cells, is_blank);
	row.width = cells.rend() - std::find_if_not(cells.rbegin(), cells.rend(), is_blank);
	if (row.filled > 0 && !is_decoration(cells))
		rows.push_back(std::move(row));
}

size_t
most_usual(SampleRows rows, size_t SampleRow::*measure)
{
	std::map<size_t, size_t, std::greater<>> counts = {{0, 0}};

	for (const SampleRow &row : rows)
		counts[row.*measure]++;
	return std::ranges::max_element(counts, {}, [](const auto &entry) { return entry.second; })->first;
}

/* One name may be missing, as pandas and R write none above an index. */
SampleRows
without_titles(SampleRows rows)
{
	const size_t width = most_usual(rows, &SampleRow::width);
	const size_t filled = most_usual(rows, &SampleRow::filled);
	const size_t size = std::min<size_t>(most_usual(rows, &SampleRow::size), 2);
	const auto full = std::ranges::find_if(
		rows, [&](const SampleRow &row) { return row.width >= width && row.filled + 1 >= filled && row.size >= size; });

	return {full != rows.end() ? full : rows.begin(), rows.end()};
}

bool
begins_with_names(SampleRows rows, const ReadOptions &options)
{
	return has_field(rows[0], options) || std::ranges::any_of(rows[0].cells, is_usual_name) ||
		   any_column(rows, is_text_above_values);
}

const SampleRow *
find_header(const Reading &reading, SampleRows rows)
{
	const std::optional<std::int64_t> line = reading.options.header_line;

	/* without a row, a quote is never closed or all is blank */
	if (line == 0 || rows.empty())
		return nullptr;

	const auto found = line ? std::ranges::find(rows, *line, &SampleRow::line) : without_titles(rows).begin();

	if (found == rows.end())
		throw Error(fmt::format("--header-line {}: no row of {} begins in that line", *line, reading.in.bytes.name),
					"It is the number of the line with the column names, or 0 if there is none.");
	if (!line)
		check_header(reading, {found, rows.end()}, found != rows.begin() ? &found[-1] : nullptr);
	return &*found;
}

} // namespace queen::cli
