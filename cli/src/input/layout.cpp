/*
 * layout.cpp: the layout of a table. See layout.h.
 */
#include "input/layout.h"

#include <fmt/format.h>

#include <algorithm>
#include <map>
#include <span>
#include <utility>

#include "input/words.h"

namespace queen::cli
{

namespace
{

using Rows = std::span<const SampleRow>;

/* Excel takes the separator from a first line such as sep=; */
char
declared_separator(std::string_view text)
{
	const std::string line = in_lower_case(text.substr(0, std::min<size_t>(text.find_first_of("\r\n"), 1000)));
	const size_t at = line.starts_with('"') ? 5 : 4;

	if (line.size() <= at || line.compare(at - 4, 4, "sep=") != 0 ||
		line.find_first_not_of("\",;\t|", at + 1) != std::string::npos)
		return 0;
	return text[at];
}

/* Only \N tells COPY's text format from TSV. If it has quoted cells or other backslashes too, the reading will ask. */
Dialect
dialect_of(const Reading &reading, const Sample &sample, char separator)
{
	const ReadOptions &options = reading.options;
	const Dialect plain = {separator, options.has_quotes};
	const Dialect copy = {.separator = separator, .has_quotes = false, .has_escapes = true};
	RowParser parser(copy, true);
	bool has_null = false;
	const auto is_quoted = [](std::string_view cell) { return cell.starts_with('"') && cell.ends_with('"'); };

	if (options.kind == InputKind::copy)
		return copy;
	if (separator != '\t' || options.separator != 0)
		return plain;
	for (const std::string_view line : sample.lines)
	{
		if (parser.feed(line) != RowParser::State::row ||
			(options.has_quotes && std::ranges::any_of(parser.cells, is_quoted)))
			return plain;
		has_null |= std::ranges::any_of(parser.cells, is_null);
	}
	return has_null ? copy : plain;
}

/* Mistakes are left to the reading of the table. */
std::vector<SampleRow>
rows_of(const Reading &reading, const Sample &sample, Dialect dialect)
{
	RowParser parser(dialect, false);
	std::vector<SampleRow> rows;
	std::int64_t line = 1;
	std::int64_t begun = 1;

	for (std::string_view rest = sample.text; !rest.empty() && rows.size() < most_sample_rows;)
	{
		const std::string_view text = rest.substr(0, length_of_line(rest, reading.in.line_end));
		const bool is_declaration = rest.size() == sample.text.size() && declared_separator(rest) != 0;

		rest.remove_prefix(text.size());
		line += text.find(reading.in.line_end) != std::string_view::npos;
		if (parser.feed(is_declaration ? "\n" : text.substr(text.starts_with(byte_order_mark) ? 3 : 0)) ==
			RowParser::State::row)
			add_sample_row(rows, std::exchange(begun, line), parser.cells);
	}
	return rows;
}

/* The greater one of two that are equally usual. */
size_t
usual_width(Rows rows)
{
	std::map<size_t, size_t> counts;
	size_t usual = 0;

	for (const SampleRow &row : rows)
		counts[row.width]++;
	for (const auto &[width, count] : counts)
		if (usual == 0 || count >= counts[usual])
			usual = width;
	return usual;
}

/* The smaller one of two that are equally usual. */
size_t
usual_cells(Rows rows)
{
	std::map<size_t, size_t> counts = {{0, 0}};

	for (const SampleRow &row : rows)
		counts[row.cells.size()]++;
	return std::ranges::max_element(counts, {}, [](const auto &entry) { return entry.second; })->first;
}

/* Rows whose last cells are empty count too, if they have as many as the first row. */
size_t
count_of_width(Rows rows, size_t width)
{
	return std::ranges::count_if(rows, [&](const SampleRow &row) {
		return row.width == width || (rows[0].width > 1 && row.cells.size() == rows[0].cells.size());
	});
}

Rows
rows_below(Rows rows, size_t index)
{
	return rows.subspan(index + 1, std::min<size_t>(rows.size() - index - 1, 20));
}

/* Does text stand over a number, as a name does? */
bool
is_over_numbers(const SampleRow &row, Rows below)
{
	for (size_t i = 0; i < row.cells.size(); i++)
		if (!trimmed(row.cells[i]).empty() && !is_number(row.cells[i]))
			for (const SampleRow &other : below)
				if (i < other.cells.size() && is_number(other.cells[i]))
					return true;
	return false;
}

/* The same, but with nothing else in that column, so that the text can hardly be one of its values. */
bool
is_over_only_numbers(const SampleRow &row, Rows below)
{
	for (size_t i = 0; i < row.cells.size(); i++)
	{
		size_t numbers = 0;
		size_t values = 0;

		for (const SampleRow &other : below)
			if (i < other.cells.size() && other.cells != row.cells && !is_missing(other.cells[i]))
			{
				values++;
				numbers += is_number(other.cells[i]);
			}
		if (numbers > 0 && numbers == values && !is_missing(row.cells[i]) && !is_number(row.cells[i]))
			return true;
	}
	return false;
}

bool
has_digits(const SampleRow &row)
{
	return std::any_of(row.cells.begin(), row.cells.end(),
					   [](const std::string &cell) { return cell.find_first_of(digits) != std::string::npos; });
}

bool
has_usual_name(const SampleRow &row)
{
	return std::ranges::any_of(row.cells, is_usual_name);
}

Cells
values_in(Rows rows, size_t column)
{
	Cells values;

	for (const SampleRow &row : rows)
		if (column < row.cells.size() && !is_missing(row.cells[column]))
			values.push_back(trimmed(row.cells[column]));
	return values;
}

/* Is the row like those below it: numbers over numbers, addresses over addresses, or ids of one kind? */
bool
is_like_data(const SampleRow &row, Rows below)
{
	if (is_over_only_numbers(row, below))
		return false;
	if (below.empty())
		return std::any_of(row.cells.begin(), row.cells.end(),
						   [](const std::string &cell) { return is_number(cell) || is_address_or_id(cell); });
	for (const SampleRow &other : below)
		for (size_t i = 0; other.cells != row.cells && i < std::min(row.cells.size(), other.cells.size()); i++)
			if ((is_number(row.cells[i]) && is_number(other.cells[i])) ||
				(is_address_or_id(row.cells[i]) && is_address_or_id(other.cells[i])) ||
				differ_only_in_digits(row.cells[i], other.cells[i]) ||
				(row.cells[i] == other.cells[i] && !trimmed(row.cells[i]).empty()))
				return true;

	size_t alike = 0;

	for (size_t i = 0; i < row.cells.size(); i++)
		alike += is_built_like(trimmed(row.cells[i]), values_in(below, i));
	return 3 * alike >= row.filled && !has_usual_name(row);
}

/* Has the user named one of its cells as a column? A number may as well mean a position. */
bool
has_field(const SampleRow &row, const ReadOptions &options)
{
	for (const Field &field : options.fields)
		for (const std::string &cell : row.cells)
			if (ordinal_of(field.name) == 0 && in_lower_case(clean_name(cell)) == in_lower_case(clean_name(field.name)))
				return true;
	return false;
}

bool
begins_with_field(Rows rows, const ReadOptions &options)
{
	rows = rows.first(std::min<size_t>(rows.size(), 10));
	return std::any_of(rows.begin(), rows.end(), [&](const SampleRow &row) { return has_field(row, options); });
}

/* What is above it has one cell, as titles do. */
size_t
first_full_row(Rows rows)
{
	const auto found = std::find_if(rows.begin(), rows.end(), [](const SampleRow &row) { return row.filled > 1; });

	return found == rows.end() || usual_width(rows) < 2 ? 0 : found - rows.begin();
}

Error
which_line(const Reading &reading, const SampleRow &one, const SampleRow &other)
{
	return Error(fmt::format("{}: are the column names in line {} ({}) or in line {} ({})?", reading.in.bytes.name,
							 one.line, listed(one.cells, 5), other.line, listed(other.cells, 5)),
				 fmt::format("Say --header-line {} or --header-line {}.", one.line, other.line));
}

/* One cell right above the table may be no title, but a column's name. Returns true if it surely is. */
bool
is_name_above(const Reading &reading, Rows rows, char separator)
{
	const SampleRow &above = rows[0];
	const SampleRow &row = rows[1];
	const bool is_data = is_like_data(row, rows_below(rows, 1));

	if (row.line != above.line + 1 || has_field(row, reading.options) || is_over_only_numbers(row, rows_below(rows, 1)))
		return false;
	/* beside an index, which has none */
	if (above.width == 2 && usual_width(rows) == 2)
	{
		if (!is_data && !has_field(above, reading.options))
			throw which_line(reading, above, row);
		return true;
	}
	if (above.cells.size() == 2 && usual_width(rows) == 2 && is_plain_name(above.cells[0]))
		throw reading.in.error_at(
			above.line, "is this a title, or the name of the first column: " + excerpt(above.cells[0]) + "?",
			fmt::format("Say --header-line {} if it is a title, or --header-line {} if it is a name.",
						is_data ? 0 : row.line, above.line));
	/* a spreadsheet quotes only its own separator, which a single column does not show */
	if (above.cells.size() == 1 && is_plain_name(above.cells[0]) &&
		(usual_width(rows) == 2 || row.cells[1].starts_with(' ')))
		throw reading.in.error_at(
			above.line, "is this a title, or the name of the only column: " + excerpt(above.cells[0]) + "?",
			fmt::format("Say --header-line {} if it is a title, or --separator {} if there is only one column.",
						is_data ? 0 : row.line, separator == '\t' ? "pipe" : "tab"));
	return false;
}

const SampleRow &
find_names(const Reading &reading, Rows rows, Dialect dialect)
{
	const size_t width = usual_width(rows);
	const size_t first = first_full_row(rows);
	const SampleRow &row = rows[first];

	if (has_field(row, reading.options) && row.filled >= width)
		return row;
	if (first == 1 && is_name_above(reading, rows, dialect.separator))
		return rows[0];
	/* above a single column, a title has as many cells as the name */
	if (row.filled == 1 && rows.size() > 2 && has_usual_name(rows[1]) &&
		(rows[1].line > row.line + 1 ||
		 (width == row.width && !has_usual_name(row) && std::ranges::any_of(rows[2].cells, is_address_or_id))) &&
		!has_field(row, reading.options))
	{
		if (!has_field(rows[1], reading.options))
			throw which_line(reading, row, rows[1]);
		return rows[1];
	}
	for (size_t i = first + 1; i < std::min(rows.size(), first + 101); i++)
	{
		const SampleRow &other = rows[i];

		/* the pairs of label and value above a bank statement may be many, and outnumber its rows */
		const bool begins_table = other.line > rows[i - 1].line + 1 && other.cells != row.cells &&
								  is_over_only_numbers(other, rows_below(rows, i)) && !has_digits(other);

		if (other.filled < width ||
			(other.filled <= row.width && ((row.filled >= width && !begins_table) || i > first + 10)))
			continue;
		if (has_field(other, reading.options) && !has_field(row, reading.options))
			return other;
		/* a row of names lacks one only above an index, as pandas and R write it */
		if (std::none_of(other.cells.begin(), other.cells.end(), is_number) &&
			(is_over_numbers(other, rows_below(rows, i)) || (row.width < width && !has_field(row, reading.options))))
			throw which_line(reading, row, other);
	}

	const Rows below = rows_below(rows, first);
	/* COPY writes no names unless it is told to */
	const bool may_be_data = dialect.has_escapes && (std::ranges::count(row.cells, null_cell) > 0 ||
													 (!has_usual_name(row) && !is_over_only_numbers(row, below)));

	if (!has_field(row, reading.options) && (may_be_data || is_like_data(row, below)))
		throw reading.in.error_at(
			row.line, "are these the names of the columns, or is it the first message: " + listed(row.cells, 5) + "?",
			fmt::format("Say --header-line {} if they are names, or --header-line 0 if there are none.", row.line));
	return row;
}

/* Has it only text, and only where the other rows have numbers? */
bool
is_like_units(const SampleRow &row, Rows below)
{
	for (size_t i = 0; i < row.cells.size(); i++)
		if (!trimmed(row.cells[i]).empty() &&
			(is_number(row.cells[i]) || below.empty() || i >= below[0].cells.size() || !is_number(below[0].cells[i])))
			return false;
	return !below.empty() && row.filled < below[0].filled;
}

/* Throws unless the rows below these names are the messages, and the names those of their cells. */
void
check_below_names(const Reading &reading, Rows rows)
{
	const SampleRow &names = rows[0];
	const SampleRow &row = rows[1];
	const Rows below = rows_below(rows, 1);
	const size_t width = usual_width(rows);
	const auto has_apostrophes = [](std::string_view cell) {
		return trimmed(cell).starts_with('\'') && trimmed(cell).ends_with('\'');
	};

	if (reading.options.has_quotes && std::ranges::all_of(names.cells, has_apostrophes))
		throw reading.in.error_at(
			names.line, "the cells are in single quotes: " + listed(names.cells, 5),
			fmt::format("Save the table with double quotes, or say --header-line {} to send these as part of the text.",
						names.line));
	/* R leaves out the first name, so that all others would go to the wrong cells */
	if (names.cells.size() < width && !reading.options.accepted.long_rows)
		throw reading.in.error_at(
			names.line,
			fmt::format("most rows have {} cells, and this one names only {}: {}", width, names.cells.size(),
						listed(names.cells, 5)),
			"Add what is missing, or say --accept long-rows if these are the names of the first columns.");
	if (is_like_units(row, below) ||
		(below.size() > 1 && row.cells != names.cells && !has_digits(row) && is_over_only_numbers(row, below)))
		throw reading.in.error_at(
			row.line, "are these units or names, or is it the first message: " + listed(row.cells, 5) + "?",
			fmt::format("Say --header-line {} if it is a message, or --header-line {} if they are the column names. "
						"To leave it out, say --header-line {} --resume-after 1.",
						names.line, row.line, names.line));
}

/* The separator is unusual, or a spreadsheet has opened a CSV file with the wrong one and saved it. */
void
check_for_joined_cells(const Reading &reading, Rows rows)
{
	const std::string &name = rows[0].cells[0];
	const size_t at = name.find_first_of(",;\t|^~\x01\x1f");
	const auto is_joined = [&](const SampleRow &row) {
		return row.width == 1 && std::ranges::count(row.cells[0], name[at]) >= std::ranges::count(name, name[at]);
	};

	if (reading.options.separator == 0 && at != std::string::npos && at + 1 < name.size() && name[at + 1] != ' ' &&
		is_plain_name(name.substr(0, at)) && !has_field(rows[0], reading.options) &&
		std::ranges::all_of(rows, is_joined))
		throw reading.in.error_at(rows[0].line, "is this one column, or several: " + excerpt(name) + "?",
								  fmt::format("Say --header-line {} if it is one. Otherwise {}.", rows[0].line,
											  name_of_separator(name[at]) != nullptr
												  ? "split it with a spreadsheet's \"Text to Columns\""
												  : "name the character between them with --separator"));
}

bool
is_regular(Rows rows)
{
	const size_t width = usual_width(rows);

	if (width < 2)
		return false;
	rows = rows.subspan(first_full_row(rows));
	return 5 * count_of_width(rows, width) >= 4 * rows.size();
}

/* Can this be nothing but a table, although the file's name does not say so? */
bool
is_plain_table(Rows rows, char separator)
{
	const size_t first = first_full_row(rows);
	const SampleRow &row = rows[first];
	/* a sentence has a space after its comma */
	const auto is_name = [&](std::string_view cell) {
		return cell.empty() || is_plain_name(separator == ',' ? cell : trimmed(cell));
	};

	return first <= 10 && rows.size() >= first + 2 && is_regular(rows) && row.filled + 1 >= usual_width(rows) &&
		   std::all_of(row.cells.begin(), row.cells.end(), is_name) && !is_like_data(row, rows_below(rows, first));
}

/* Without a file's name to go by, even rows are reason enough to ask. A named file needs a sign of column names. */
bool
may_be_table(const Reading &reading, Rows rows, char separator)
{
	const size_t first = first_full_row(rows);
	const Rows below = rows_below(rows, first);

	return is_regular(rows) && first <= 10 &&
		   (reading.in.bytes.size < 0 || reading.in.bytes.name == "standard input" ||
			is_over_only_numbers(rows[first], below) ||
			(separator == '\t' && !below.empty() && !is_like_data(rows[first], below)));
}

/* Uneven rows below such names are a damaged table rather than lines of text. */
bool
begins_with_names(Rows rows)
{
	return rows.size() > 1 && rows[0].filled > 1 && std::ranges::all_of(rows[0].cells, is_plain_name) &&
		   has_usual_name(rows[0]) && !is_like_data(rows[0], rows_below(rows, 0));
}

/* As psql prints it: the name between spaces, and dashes below. */
bool
is_aligned_column(const Sample &sample)
{
	return sample.lines.size() > 1 && sample.lines[0].starts_with(' ') &&
		   sample.lines[1].size() > sample.lines[0].size() &&
		   sample.lines[1].find_first_not_of('-') == std::string_view::npos && is_plain_name(trimmed(sample.lines[0]));
}

/* Throws if lines of text may as well be a table of one column, whose name or nulls must not become messages. */
void
check_for_one_column(const Reading &reading, const Sample &sample)
{
	const std::vector<SampleRow> rows = rows_of(reading, sample, {'\t', reading.options.has_quotes});

	if (rows.empty() || usual_width(rows) > 1)
		return;

	const std::string_view first = trimmed(rows[0].cells[0]);
	const Cells values = values_in(rows_below(rows, 0), 0);
	const auto is_no_name = [](std::string_view value) {
		return is_number(value) || (value.find(' ') == std::string_view::npos &&
									value.find_first_of("0123456789@./") != std::string_view::npos);
	};
	const bool stands_out = is_plain_name(first) && !is_no_name(first) && std::ranges::all_of(values, is_no_name);

	if (std::ranges::count(sample.lines, null_cell) > 0)
		throw Error("is " + reading.in.bytes.name + " the output of COPY, or lines of text?",
					"Say --input copy if \\N means null, or --input lines to send each line as bytes.");
	if (is_row_count({sample.lines.back()}) ||
		(!values.empty() && (stands_out || (is_usual_name(first) && first.find(' ') == std::string_view::npos))))
		throw reading.in.error_at(rows[0].line,
								  "is this the name of a column, or the first message: " + excerpt(first) + "?",
								  "Say --input csv if it is a name, or --input lines to send each line as bytes.");
}

bool
has_gap(std::string_view line)
{
	return trimmed(line).find("  ") != std::string_view::npos;
}

/* 0 if this is no table. */
char
find_separator(const Reading &reading, const Sample &sample)
{
	const ReadOptions &options = reading.options;
	const bool has_tabs = sample.extension == ".tsv" || sample.extension == ".tab";
	const bool is_table = has_tabs || sample.extension == ".csv" || options.kind == InputKind::csv;
	/*
	 * Whether all rows are even, how many rows it separates, how many into equally many cells, how many at the end, and a
	 * field among the names.
	 */
	std::tuple<bool, size_t, size_t, size_t, bool> best_score = {};
	std::vector<char> best;
	bool is_in_doubt = false;

	if (const char declared = declared_separator(sample.text))
		return declared;
	if (is_aligned_column(sample))
		return '\t';
	for (const auto &[name, separator] : usual_separators)
	{
		const std::vector<SampleRow> rows = rows_of(reading, sample, dialect_of(reading, sample, separator));
		const size_t width = usual_width(rows);
		const bool is_named = begins_with_field(rows, options);

		is_in_doubt |= begins_with_names(rows);
		if (width < 2)
			continue;
		if (has_tabs && separator == '\t')
			return separator;
		is_in_doubt |= may_be_table(reading, rows, separator);
		if (!is_table && !is_named && !is_plain_table(rows, separator))
			continue;

		const auto is_whole = [](const SampleRow &row) { return row.cells.size() < 2; };
		const auto last_whole = std::find_if(rows.rbegin(), rows.rend(), is_whole);
		const decltype(best_score) score = {rows.size() > 2 && count_of_width(rows, width) == rows.size(),
											rows.size() - std::ranges::count_if(rows, is_whole),
											count_of_width(rows, width), last_whole - rows.rbegin(), is_named};

		if (score > best_score)
			best.clear();
		if (score >= best_score)
			best.push_back(separator);
		best_score = std::max(score, best_score);
	}
	if (best.size() > 1)
		throw Error(reading.in.bytes.name + ": the columns can be separated in more than one way",
					fmt::format("Say --separator {} or --separator {}.", name_of_separator(best[0]),
								name_of_separator(best[1])));
	if (!best.empty())
		return best[0];
	if (!is_table && is_in_doubt && !options.header_line)
		throw Error("is " + reading.in.bytes.name + " a table, or lines of text?",
					"Say --input csv to send each row as a JSON object, or --input lines to send each line as bytes.");
	if (!is_table && !options.header_line)
		check_for_one_column(reading, sample);
	if (!is_table)
		return 0;

	/* a table whose columns are mostly empty, or that has only one */
	for (const auto &[name, separator] : usual_separators)
		if (const auto rows = rows_of(reading, sample, {separator, options.has_quotes});
			!rows.empty() && rows[0].filled > 1)
			return separator;
	if (sample.lines.size() > 2 && 3 * std::ranges::count_if(sample.lines, has_gap) > 2 * std::ssize(sample.lines))
		throw Error(reading.in.bytes.name + " seems to have columns that are aligned with spaces",
					"Save it with commas or tabs, or say --separator tab if there is only one column.");
	return has_tabs ? '\t' : ',';
}

/* Null if the table has none. */
const SampleRow *
row_of_names(const Reading &reading, Rows rows, Dialect dialect)
{
	const std::optional<std::int64_t> line = reading.options.header_line;

	/* without a row, a quote is never closed or all is blank */
	if (line == 0 || rows.empty())
		return nullptr;
	if (!line)
		return &find_names(reading, rows, dialect);

	const auto given = std::ranges::find(rows, *line, &SampleRow::line);

	if (given == rows.end())
		throw Error(fmt::format("--header-line {}: no row of {} begins in that line", *line, reading.in.bytes.name),
					"It is the number of the line with the column names, or 0 if there is none.");
	return &*given;
}

Layout
layout_of(const Reading &reading, Rows rows, Dialect dialect, const SampleRow *names)
{
	if (names == nullptr)
		return {dialect, 1, false, false, usual_width(rows), usual_cells(rows)};

	const Rows table(std::ranges::lower_bound(rows, names->line, {}, &SampleRow::line), rows.end());

	if (!reading.options.header_line && table.size() > 1)
	{
		check_below_names(reading, table);
		check_for_joined_cells(reading, table);
	}
	return {dialect,
			names->line,
			true,
			table.size() < rows.size(),
			usual_width(table),
			usual_cells(table.subspan(table.empty() ? 0 : 1))};
}

} // namespace

void
add_sample_row(std::vector<SampleRow> &rows, std::int64_t line, const Cells &cells)
{
	SampleRow row = {line, {cells.begin(), cells.end()}};

	for (size_t i = 0; i < cells.size(); i++)
	{
		if (is_blank(cells[i]))
			continue;
		row.filled++;
		row.width = i + 1;
	}
	if (row.filled > 0 && !is_rule(cells) && !is_row_count(cells))
		rows.push_back(std::move(row));
}

const char *
name_of_separator(char separator)
{
	for (const auto &[name, usual] : usual_separators)
		if (separator == usual)
			return name;
	return nullptr;
}

std::optional<Layout>
find_layout(const Reading &reading, const Sample &sample)
{
	const ReadOptions &options = reading.options;
	const char separator = options.separator != 0 ? options.separator : find_separator(reading, sample);

	if (separator == 0)
		return std::nullopt;

	Dialect dialect = dialect_of(reading, sample, separator);

	dialect.is_aligned = options.separator == 0 && is_aligned_column(sample);
	dialect.has_quotes &= !dialect.is_aligned;

	const std::vector<SampleRow> rows = rows_of(reading, sample, dialect);
	const SampleRow *const names = row_of_names(reading, rows, dialect);

	dialect.is_spaced =
		dialect.is_aligned ||
		(names != nullptr && names->width > 1 && separator != ' ' &&
		 std::all_of(names->cells.begin() + 1, names->cells.begin() + static_cast<std::ptrdiff_t>(names->width),
					 [](const auto &cell) { return cell.starts_with(' '); }));

	/* once more, because a quote after a space may now begin a cell */
	Layout layout = layout_of(reading, rows_of(reading, sample, dialect), dialect, names);

	if (names == nullptr && declared_separator(sample.text) != 0)
		layout.first_line = 2;
	return layout;
}

Layout
layout_of_sheet(const Reading &reading, std::vector<SampleRow> rows)
{
	const Dialect none = {0};
	const size_t width = usual_width(rows);

	/* as in its CSV */
	for (SampleRow &row : rows)
		row.cells.resize(std::max(row.cells.size(), width));
	return layout_of(reading, rows, none, row_of_names(reading, rows, none));
}

} // namespace queen::cli
