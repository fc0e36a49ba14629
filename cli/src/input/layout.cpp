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
rows_of(const Reading &reading, const Sample &sample, char separator)
{
	RowParser parser({separator, reading.options.has_quotes}, false);
	std::vector<SampleRow> rows;
	std::int64_t line = 1;
	std::int64_t begun = 1;

	for (std::string_view rest = sample.text; !rest.empty() && rows.size() < 2000;)
	{
		const std::string_view text = rest.substr(0, length_of_line(rest, reading.in.line_end));
		const bool is_declaration = rest.size() == sample.text.size() && declared_separator(rest) != 0;

		rest.remove_prefix(text.size());
		line += text.find(reading.in.line_end) != std::string_view::npos;
		if (parser.feed(is_declaration ? "\n" : text) != RowParser::State::row)
			continue;

		SampleRow row = {std::exchange(begun, line), {parser.cells.begin(), parser.cells.end()}};

		for (size_t i = 0; i < row.cells.size(); i++)
		{
			if (trimmed(row.cells[i]).empty())
				continue;
			row.filled++;
			row.width = i + 1;
		}
		if (row.filled > 0)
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

/* No column is called so. */
bool
is_address_or_id(std::string_view cell)
{
	const size_t at = cell.find('@');

	return cell.find("://") != std::string_view::npos ||
		   (at != std::string_view::npos && at > 0 && cell.find('.', at) != std::string_view::npos) ||
		   (cell.size() >= 24 && cell.find_first_not_of("0123456789abcdefABCDEF-") == std::string_view::npos);
}

/* Is the row like those below it: numbers over numbers, addresses over addresses, or the same text again? */
bool
is_like_data(const SampleRow &row, Rows below)
{
	if (is_over_numbers(row, below))
		return false;
	if (below.empty())
		return std::any_of(row.cells.begin(), row.cells.end(),
						   [](const std::string &cell) { return is_number(cell) || is_address_or_id(cell); });
	for (const SampleRow &other : below)
		for (size_t i = 0; other.cells != row.cells && i < std::min(row.cells.size(), other.cells.size()); i++)
			if ((is_number(row.cells[i]) && is_number(other.cells[i])) ||
				(is_address_or_id(row.cells[i]) && is_address_or_id(other.cells[i])) ||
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

const SampleRow &
find_names(const Reading &reading, Rows rows)
{
	const size_t width = usual_width(rows);
	const size_t first = first_full_row(rows);
	const SampleRow &row = rows[first];

	if (has_field(row, reading.options) && row.filled >= width)
		return row;
	for (size_t i = first + 1; row.filled < width && i < std::min(rows.size(), first + 11); i++)
	{
		const SampleRow &other = rows[i];

		if (other.filled < width)
			continue;
		if (has_field(other, reading.options) && !has_field(row, reading.options))
			return other;
		/* a row of names lacks one only above an index, as pandas and R write it */
		if (std::none_of(other.cells.begin(), other.cells.end(), is_number) &&
			(is_over_numbers(other, rows_below(rows, i)) || (row.width < width && !has_field(row, reading.options))))
			throw Error(fmt::format("{}: are the column names in line {} ({}) or in line {} ({})?",
									reading.in.bytes.name, row.line, listed(row.cells, 5), other.line,
									listed(other.cells, 5)),
						fmt::format("Say --header-line {} or --header-line {}.", row.line, other.line));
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
	bool may_be_table = false;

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
		may_be_table |= is_regular(rows) && first_full_row(rows) <= 10;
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
	if (!is_table && may_be_table && reading.in.bytes.name == "standard input" && !options.header_line)
		throw Error("is standard input a table, or lines of text?",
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

	const SampleRow &names = options.header_line ? *given : find_names(reading, rows);

	const size_t next = &names - rows.data() + 1;

	if (!options.header_line && next < rows.size() && is_like_units(rows[next], rows_below(rows, next)))
		throw reading.in.error_at(
			rows[next].line, "are these units, or is it the first message: " + listed(rows[next].cells, 5) + "?",
			fmt::format("Say --header-line {} if it is a message. Also say --resume-after 1 to leave it out.",
						names.line));
	layout.first_line = names.line;
	layout.has_names = true;
	layout.has_titles = &names != rows.data();
	layout.dialect.is_spaced =
		names.cells.size() > 1 && separator != ' ' &&
		std::all_of(names.cells.begin() + 1, names.cells.end(), [](const auto &cell) { return cell.starts_with(' '); });
	return layout;
}

} // namespace queen::cli
