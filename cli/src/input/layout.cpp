/*
 * layout.cpp: the layout of a table. See layout.h.
 */
#include "input/layout.h"

#include <fmt/format.h>

#include <algorithm>
#include <map>
#include <set>
#include <span>
#include <utility>

#include "input/words.h"

namespace queen::cli
{

namespace
{

/* One that is not blank. */
struct SampleRow
{
	std::int64_t line; /* where it begins */
	std::vector<std::string> cells;
	size_t filled = 0; /* cells with something in them */
	size_t width = 0;  /* up to the last of those */
};

using Rows = std::span<const SampleRow>;

constexpr std::string_view digits = "0123456789";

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

/* Mistakes are left to the reading of the table. */
std::vector<SampleRow>
rows_of(const Reading &reading, const Sample &sample, char separator, bool is_spaced = false)
{
	RowParser parser({separator, reading.options.has_quotes, is_spaced}, false);
	std::vector<SampleRow> rows;
	std::int64_t line = 1;
	std::int64_t begun = 1;

	for (std::string_view rest = sample.text; !rest.empty() && rows.size() < 2000;)
	{
		const std::string_view text = rest.substr(0, length_of_line(rest, reading.in.line_end));
		const bool is_declaration = rest.size() == sample.text.size() && declared_separator(rest) != 0;

		rest.remove_prefix(text.size());
		line += text.find(reading.in.line_end) != std::string_view::npos;
		if (parser.feed(is_declaration ? "\n" : text.substr(text.starts_with(byte_order_mark) ? 3 : 0)) !=
			RowParser::State::row)
			continue;

		SampleRow row = {std::exchange(begun, line), {parser.cells.begin(), parser.cells.end()}};

		for (size_t i = 0; i < row.cells.size(); i++)
		{
			if (trimmed(row.cells[i]).empty())
				continue;
			row.filled++;
			row.width = i + 1;
		}
		if (row.filled > 0 && !is_rule(parser.cells) && !is_row_count(parser.cells))
			rows.push_back(std::move(row));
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

size_t
count_of_width(Rows rows, size_t width)
{
	return std::count_if(rows.begin(), rows.end(), [&](const SampleRow &row) { return row.width == width; });
}

/* An amount, a date or a time, too. */
bool
is_number(std::string_view cell)
{
	std::string text(trimmed(cell));

	for (const std::string_view sign : {"$", "€", "£", "’", "\u00a0", "\u202f"})
		for (size_t at = 0; (at = text.find(sign)) != std::string::npos;)
			text.erase(at, sign.size());

	std::string_view rest = trimmed(text);

	if (rest.find_first_of("-+(") == 0)
		rest = trimmed(rest.substr(1));
	if (!rest.empty() && is_one_of(rest.back(), "Z%)"))
		rest.remove_suffix(1);
	if (rest.starts_with('.'))
		rest.remove_prefix(1);
	if (const size_t last = rest.find_last_not_of("0123456789+-");
		last < rest.size() - 1 && is_one_of(rest[last], "eE"))
		rest = rest.substr(0, last);
	return rest.find_first_of(digits) == 0 && rest.find_first_not_of("0123456789.,:/ 'T+-") == std::string_view::npos;
}

/* What a column is called where nothing else tells that this is a table: a few words, and perhaps a unit. */
bool
is_plain_name(std::string_view name)
{
	const auto is_letter = [](char byte) { return (byte & 0x80) != 0 || std::isalpha(byte) != 0 || byte == '_'; };
	const size_t unit = name.find_first_of("([");
	size_t gaps = 0;

	if (unit != std::string_view::npos && is_one_of(name.back(), ")]") && name.size() - unit <= 22)
		name = name.substr(0, name.substr(0, unit).find_last_not_of(' ') + 1);
	if (name.empty() || !is_letter(name[0]))
		return false;
	for (size_t i = 1; i < name.size(); i++)
	{
		if (is_one_of(name[i], " ./") && i + 1 < name.size() && !is_one_of(name[i + 1], " ./"))
			gaps++;
		else if (!is_letter(name[i]) && !is_one_of(name[i], "0123456789#%$-"))
			return false;
	}
	return gaps <= 4;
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

bool
is_missing(std::string_view cell)
{
	static const std::set<std::string> words = {"",	  "-",	 "?",	 "\\n",	 "#n/a",   "n/a",
												"na", "nan", "none", "null", "unknown"};

	return words.contains(in_lower_case(trimmed(cell)));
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

/* As ORD-17 and ORD-18 do. */
bool
differ_only_in_digits(std::string one, std::string other)
{
	const auto is_digit = [](char byte) { return is_one_of(byte, digits); };

	return std::erase_if(one, is_digit) > 0 && std::erase_if(other, is_digit) > 0 && one == other;
}

/* No column is called so. */
bool
is_address_or_id(std::string_view cell)
{
	const size_t at = cell.find('@');

	return cell.find("://") != std::string_view::npos ||
		   (at != std::string_view::npos && at > 0 && cell.find('.', at) != std::string_view::npos) ||
		   (cell.size() >= 24 && cell.find_first_not_of("0123456789abcdefABCDEF-") == std::string_view::npos);
}

/* Is the row like those below it: numbers over numbers, addresses over addresses, or much the same text? */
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
	return false;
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
find_names(const Reading &reading, Rows rows, char separator)
{
	const size_t width = usual_width(rows);
	const size_t first = first_full_row(rows);
	const SampleRow &row = rows[first];

	if (has_field(row, reading.options) && row.filled >= width)
		return row;
	if (first == 1 && is_name_above(reading, rows, separator))
		return rows[0];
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
	if (!has_field(row, reading.options) && is_like_data(row, rows_below(rows, first)))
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

	/* R leaves out the first name, so that all others would go to the wrong cells */
	if (names.cells.size() < width)
		throw reading.in.error_at(
			names.line,
			fmt::format("most rows have {} cells, and this one names only {}: {}", width, names.cells.size(),
						listed(names.cells, 5)),
			fmt::format("Add what is missing, or say --header-line {} if these are the names of the first columns.",
						names.line));
	if (is_like_units(row, below) ||
		(below.size() > 1 && row.cells != names.cells && !has_digits(row) && is_over_only_numbers(row, below)))
		throw reading.in.error_at(
			row.line, "are these units or names, or is it the first message: " + listed(row.cells, 5) + "?",
			fmt::format("Say --header-line {} if it is a message, or --header-line {} if they are the column names. "
						"To leave it out, say --header-line {} --resume-after 1.",
						names.line, row.line, names.line));
}

bool
is_regular(Rows rows)
{
	const size_t width = usual_width(rows);

	if (width < 2)
		return false;
	rows = rows.subspan(first_full_row(rows));

	/* empty cells at the end of a row count here */
	const size_t alike = std::count_if(rows.begin(), rows.end(), [&](const SampleRow &row) {
		return row.width == width || row.cells.size() == rows[0].cells.size();
	});

	return 5 * alike >= 4 * rows.size();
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

/* 0 if this is no table. */
char
find_separator(const Reading &reading, const Sample &sample)
{
	const ReadOptions &options = reading.options;
	const bool has_tabs = sample.extension == ".tsv" || sample.extension == ".tab";
	const bool is_table = has_tabs || sample.extension == ".csv" || options.kind == InputKind::csv;
	/* how many rows it separates, how many into equally many cells, how many at the end, and a field among the names */
	std::tuple<size_t, size_t, size_t, bool> best_score = {};
	std::vector<char> best;
	bool is_in_doubt = false;

	if (const char declared = declared_separator(sample.text))
		return declared;
	for (const auto &[name, separator] : usual_separators)
	{
		const std::vector<SampleRow> rows = rows_of(reading, sample, separator);
		const size_t width = usual_width(rows);
		const bool is_named = begins_with_field(rows, options);

		if (width < 2)
			continue;
		if (has_tabs && separator == '\t')
			return separator;
		is_in_doubt |= may_be_table(reading, rows, separator);
		if (!is_table && !is_named && !is_plain_table(rows, separator))
			continue;

		const auto last_whole = std::find_if(rows.rbegin(), rows.rend(), [](const auto &row) { return row.width < 2; });
		const decltype(best_score) score = {rows.size() - count_of_width(rows, 1), count_of_width(rows, width),
											last_whole - rows.rbegin(), is_named};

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
	if (!is_table)
		return 0;

	/* a table whose columns are mostly empty, or that has only one */
	for (const auto &[name, separator] : usual_separators)
		if (const auto rows = rows_of(reading, sample, separator); !rows.empty() && rows[0].filled > 1)
			return separator;
	return has_tabs ? '\t' : ',';
}

} // namespace

const char *
name_of_separator(char separator)
{
	for (const auto &[name, usual] : usual_separators)
		if (separator == usual)
			return name;
	return nullptr;
}

bool
is_rule(const std::vector<std::string_view> &cells)
{
	const auto is_drawn = [](std::string_view cell) {
		return cell.find_first_not_of("-+: ") == std::string_view::npos;
	};
	const auto is_long = [](std::string_view cell) { return cell.find("---") != std::string_view::npos; };

	return std::all_of(cells.begin(), cells.end(), is_drawn) && std::any_of(cells.begin(), cells.end(), is_long);
}

bool
is_row_count(const std::vector<std::string_view> &cells)
{
	if (cells.size() != 1 || !cells[0].starts_with('('))
		return false;

	const std::string_view words = cells[0].substr(std::min(cells[0].find_first_not_of(digits, 1), cells[0].size()));

	return words == " row)" || words == " rows)" || words == " row affected)" || words == " rows affected)";
}

std::string
clean_name(std::string_view cell)
{
	std::string name;

	while (!cell.empty())
	{
		const size_t invisible = cell.starts_with(byte_order_mark) ? 3 : cell.starts_with("\u00a0") ? 2 : 0;

		if (invisible == 0 && !is_one_of(cell[0], white_space))
			name += cell[0];
		else if (invisible != 3 && !name.ends_with(' '))
			name += ' ';
		cell.remove_prefix(std::max<size_t>(invisible, 1));
	}
	return std::string(trimmed(name));
}

std::optional<Layout>
find_layout(const Reading &reading, const Sample &sample)
{
	const ReadOptions &options = reading.options;
	const char separator = options.separator != 0 ? options.separator : find_separator(reading, sample);

	if (separator == 0)
		return std::nullopt;

	const std::vector<SampleRow> rows = rows_of(reading, sample, separator);
	Layout layout = {
		{separator, options.has_quotes}, declared_separator(sample.text) != 0 ? 2 : 1, false, false, usual_width(rows)};

	/* without a row, a quote is never closed or all is blank */
	if (options.header_line == 0 || rows.empty())
		return layout;

	const auto given =
		std::find_if(rows.begin(), rows.end(), [&](const SampleRow &row) { return row.line == options.header_line; });

	if (options.header_line && given == rows.end())
		throw Error(fmt::format("--header-line {}: no row of {} begins in that line", *options.header_line,
								reading.in.bytes.name),
					"It is the number of the line with the column names, or 0 if there is none.");

	const SampleRow &names = options.header_line ? *given : find_names(reading, rows, separator);

	layout.first_line = names.line;
	layout.has_names = true;
	layout.has_titles = &names != rows.data();
	layout.dialect.is_spaced =
		names.width > 1 && separator != ' ' &&
		std::all_of(names.cells.begin() + 1, names.cells.begin() + static_cast<std::ptrdiff_t>(names.width),
					[](const auto &cell) { return cell.starts_with(' '); });
	if (!options.header_line)
	{
		/* once more, because a quote after a space may now begin a cell */
		std::vector<SampleRow> table = rows_of(reading, sample, separator, layout.dialect.is_spaced);

		std::erase_if(table, [&](const SampleRow &row) { return row.line < names.line; });
		if (table.size() > 1)
			check_below_names(reading, table);
	}
	return layout;
}

} // namespace queen::cli
