/*
 * table_file.cpp: the rows of a table as messages. See table_file.h.
 */
#include "input/table_file.h"

#include <fmt/format.h>

#include <algorithm>
#include <set>

#include "base/text.h"
#include "input/encoding.h"
#include "input/json_value.h"
#include "input/words.h"
#include "output/units.h"

namespace queen::cli
{

namespace
{

/* A quote that is never closed must not pull the rest of the file into memory. */
constexpr size_t longest_quoted = size_t{64} << 20;

constexpr const char *quote_hint =
	"A quote inside a quoted cell is written twice. If quotes mean nothing in this file, say --no-quotes.";

struct TableColumn
{
	std::string cell; /* of the row of names, as it is */
	std::string name;
	std::string label = {}; /* the name in JSON, with its colon */
};

/* Rows that are read, but deserve a note. */
struct Oddity
{
	const char *what;
	std::int64_t count = 0;
	std::int64_t first_line = 0;
};

bool
is_blank(std::string_view cell)
{
	return trimmed(cell).empty();
}

class TableFile
{
  public:
	TableFile(Reading &reading, const Layout &layout)
		: reading_(reading), in_(reading.in), layout_(layout), parser_(layout.dialect, true)
	{
	}

	void read();

  private:
	bool next_row();
	void name_columns(const std::vector<std::string_view> &cells);
	size_t column_of(const Field &field) const;
	bool repeats_the_names() const;
	bool is_row_of_totals();
	void count(Oddity &oddity) const;
	void take_row();

	Reading &reading_;
	Stream &in_;
	const Layout layout_;
	RowParser parser_;
	std::optional<Error> fault_; /* of the row */
	Message message_;
	std::string json_;
	std::vector<TableColumn> columns_;
	std::vector<size_t> field_columns_;
	Oddity short_ = {"with fewer cells than there are columns"};
	Oddity long_ = {"with more cells than there are columns; the rest is called \"column N\""};
	Oddity repeated_ = {"with the column names once more; left out"};
	Oddity drawn_ = {"with only dashes, or the number of rows; left out"};
};

bool
TableFile::next_row()
{
	fault_.reset();
	message_.line = in_.line();
	for (size_t size = 0;;)
	{
		size_t length = length_of_line(in_.window(), in_.line_end);

		for (size_t searched = in_.window().size(); length == std::string_view::npos && in_.more();
			 searched = in_.window().size())
			if (length_of_line(in_.window().substr(searched), in_.line_end) != std::string_view::npos)
				length = length_of_line(in_.window(), in_.line_end);

		const std::string_view text = in_.window().substr(0, length);
		const std::int64_t line = in_.line();

		if (text.empty() && size == 0)
			return false;
		if (text.empty() || size > longest_quoted)
			throw in_.error_at(message_.line, "a cell in this row begins with a quote that is never closed",
							   quote_hint);
		if (!is_utf8(text))
			fault_ = fault_.value_or(not_utf8(in_, line, text));
		else if (text.find('\0') != std::string_view::npos)
			fault_ = fault_.value_or(in_.error_at(line, "PostgreSQL cannot store the zero byte in this row"));

		/* joined files have a mark each */
		const RowParser::State state =
			parser_.feed(text.substr(size == 0 && text.starts_with(byte_order_mark) ? 3 : 0));

		in_.consume(text.size());
		if (state == RowParser::State::stray_text && size > 0)
			throw in_.error_at(message_.line,
							   fmt::format("in the row that goes on to line {}, text follows a closing quote", line),
							   quote_hint);
		if (state == RowParser::State::stray_text)
			fault_ = in_.error_at(line, "text follows a closing quote", quote_hint);
		if (state != RowParser::State::in_quotes)
			return true;
		size += text.size();
	}
}

void
TableFile::name_columns(const std::vector<std::string_view> &cells)
{
	std::set<std::string> given;
	std::set<std::string> used;

	for (const std::string_view cell : cells)
	{
		columns_.push_back({std::string(cell), clean_name(cell)});
		given.insert(columns_.back().name);
	}
	while (layout_.has_names && !columns_.empty() && columns_.back().name.empty())
		columns_.pop_back();
	for (TableColumn &column : columns_)
	{
		const bool is_given = !column.name.empty();
		const std::string base = is_given ? column.name : fmt::format("column {}", reading_.names.size() + 1);

		column.name = base;
		for (int again = 2; used.contains(column.name) || ((!is_given || again > 2) && given.contains(column.name));)
			column.name = fmt::format("{} ({})", base, again++);
		used.insert(column.name);
		reading_.names.push_back(column.name);
		append_json_string(column.label, column.name);
		column.label += ": ";
	}
}

/* A name goes before a number, and one in the same case before others. */
size_t
TableFile::column_of(const Field &field) const
{
	const std::string wanted = clean_name(field.name);
	const size_t number = ordinal_of(field.name);

	for (int attempt = 0; attempt < 3; attempt++)
	{
		std::vector<size_t> found;

		for (size_t i = 0; i < columns_.size(); i++)
		{
			const std::string name = attempt == 1 ? columns_[i].name : clean_name(columns_[i].cell);

			if (attempt == 2 ? in_lower_case(name) == in_lower_case(wanted) : name == wanted)
				found.push_back(i);
		}
		if (found.size() > 1)
			throw Error(
				fmt::format("{}: {} has {} columns of that name", field.as_given(), in_.bytes.name, found.size()),
				fmt::format("Say {0} {1} or {0} {2}.", field.option, found[0] + 1, found[1] + 1));
		if (!found.empty())
			return found[0];
	}
	if (number < 1 || number > columns_.size())
		throw Error(fmt::format("{}: {} has no such column", field.as_given(), in_.bytes.name),
					fmt::format("There are {}, or the numbers 1 to {}.", listed(reading_.names), columns_.size()));
	return number - 1;
}

bool
TableFile::repeats_the_names() const
{
	const std::vector<std::string_view> &cells = parser_.cells;
	const auto is_name = [](const TableColumn &column, std::string_view cell) { return column.cell == cell; };

	return layout_.has_names && columns_.size() > 1 && cells.size() >= columns_.size() &&
		   std::equal(columns_.begin(), columns_.end(), cells.begin(), is_name) &&
		   std::all_of(cells.begin() + std::ssize(columns_), cells.end(), is_blank);
}

/* The last row, if it begins with such a word and has gaps, or no room for any. */
bool
TableFile::is_row_of_totals()
{
	static const std::set<std::string> words = {"total", "totals", "total:", "grand total", "sum", "summe", "gesamt"};
	const std::vector<std::string_view> &cells = parser_.cells;
	const std::string blank = std::string(white_space) + layout_.dialect.separator;

	if (cells.size() < 2 || cells[0].size() > 12 ||
		(cells.size() > 2 && std::find(cells.begin(), cells.end(), "") == cells.end()) ||
		!words.contains(in_lower_case(trimmed(cells[0]))))
		return false;
	while (in_.window().find_first_not_of(blank) == std::string_view::npos)
		if (!in_.more())
			return true;
	return false;
}

void
TableFile::count(Oddity &oddity) const
{
	if (oddity.count++ == 0)
		oddity.first_line = message_.line;
}

/* Cells that a short row lacks are left out, and so are empty ones of columns without a name. */
void
TableFile::take_row()
{
	const std::vector<std::string_view> &cells = parser_.cells;
	bool is_long = false;

	json_ = "{";
	for (size_t i = 0; i < cells.size(); i++)
	{
		if (cells[i].empty() && (i >= columns_.size() || (layout_.has_names && trimmed(columns_[i].cell).empty())))
			continue;
		if (json_.size() > 1)
			json_ += ", ";
		if (i < columns_.size())
			json_ += columns_[i].label;
		else
		{
			std::string name = fmt::format("column {}", i + 1);

			while (std::find(reading_.names.begin(), reading_.names.end(), name) != reading_.names.end())
				name += " (extra)";
			json_ += '"' + name + "\": ";
			is_long = true;
		}
		append_json_string(json_, cells[i]);
	}
	json_ += '}';
	if (cells.size() < columns_.size())
		count(short_);
	if (is_long)
		count(long_);
	for (size_t i = 0; i < field_columns_.size(); i++)
		message_.values[i] = field_columns_[i] < cells.size() ? trimmed(cells[field_columns_[i]]) : "";
	message_.content = json_;
	reading_.take(message_);
}

void
TableFile::read()
{
	const char *const separator = name_of_separator(layout_.dialect.separator);

	reading_.kind = separator != nullptr ? fmt::format("a table with {}s", separator)
										 : fmt::format("a table with \"{}\"", layout_.dialect.separator);
	if (layout_.has_titles)
		reading_.notes.push_back(
			fmt::format("the column names are in line {}; what is above is left out", layout_.first_line));
	while (in_.line() < layout_.first_line && in_.next_line())
		;
	while (layout_.has_names && next_row() && !fault_ && parser_.cells.empty())
		;
	if (fault_)
		throw Error(std::move(*fault_));
	name_columns(layout_.has_names ? parser_.cells : std::vector<std::string_view>(layout_.width));
	for (const Field &field : reading_.options.fields)
		field_columns_.push_back(column_of(field));
	message_.values.resize(field_columns_.size());
	while (next_row())
	{
		const std::vector<std::string_view> &cells = parser_.cells;

		if (fault_)
			reading_.refuse(*fault_);
		else if (repeats_the_names())
			count(repeated_);
		else if ((columns_.size() > 1 && is_rule(cells)) || is_row_count(cells))
			count(drawn_);
		else if (!reading_.options.header_line && is_row_of_totals())
			reading_.refuse(
				in_.error_at(message_.line, "the last row looks like totals, not like a message",
							 fmt::format("Say --header-line {} to send all rows. Say --skip-bad to leave it out.",
										 layout_.first_line)));
		/* a table that was copied from Markdown ends with a fence, and one from DOS with Ctrl-Z */
		else if (!std::all_of(cells.begin(), cells.end(), is_blank) &&
				 !(cells.size() == 1 && (cells[0] == "```" || cells[0] == "\x1a")))
			take_row();
	}
	for (const Oddity &oddity : {short_, long_, repeated_, drawn_})
		if (oddity.count > 0)
			reading_.notes.push_back(
				fmt::format("{} {} (first in line {})", counted(oddity.count, "row"), oddity.what, oddity.first_line));
}

} // namespace

void
read_table(Reading &reading, const Layout &layout)
{
	TableFile(reading, layout).read();
}

} // namespace queen::cli
