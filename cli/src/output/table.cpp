/*
 * table.cpp: rows for people to read. See table.h.
 */
#include "output/table.h"

#include <algorithm>
#include <map>
#include <sstream>

#include "base/text.h"
#include "output/terminal.h"
#include "output/units.h"
#include "output/values.h"

namespace queen::cli
{

namespace
{

/* Columns are given up to leave a long text this much, and it is never cut to less than the second. */
constexpr size_t readable_width = 24;
constexpr size_t least_width = 10;

Colour
colour_of(std::string_view state)
{
	static const std::map<std::string_view, Colour> colours = {
		{"dead", Colour::red},		   {"error", Colour::red},		  {"critical", Colour::red},
		{"disconnected", Colour::red}, {"retrying", Colour::yellow},  {"warning", Colour::yellow},
		{"paused", Colour::yellow},	   {"running", Colour::blue},	  {"working", Colour::blue},
		{"completed", Colour::green},  {"ok", Colour::green},		  {"cancelled", Colour::faint},
		{"idle", Colour::faint},	   {"up", Colour::green},		  {"away", Colour::red},
		{"failing", Colour::red},	   {"postponed", Colour::yellow}, {"blocked", Colour::yellow},
		{"off", Colour::yellow}};
	const auto found = colours.find(state);

	return found != colours.end() ? found->second : Colour::none;
}

int
place_of(const Result &result, const Column &column)
{
	return PQfnumber(result.get(), ('"' + column.name + '"').c_str());
}

ValueType
type_of(const Result &result, const Column &column)
{
	return ValueType(result.column_type(place_of(result, column)));
}

/* Leave those that the result has, each with its title. */
void
resolve(std::vector<Column> &columns, const Result &result)
{
	if (columns.empty())
		for (int i = 0; i < result.columns(); i++)
			columns.push_back({result.column_name(i)});
	std::erase_if(columns, [&](const Column &column) { return place_of(result, column) < 0; });
	for (Column &column : columns)
		if (column.title.empty())
			column.title = column.name;
}

bool
is_used(const Cell &cell, ValueType type)
{
	const std::string_view value = cell.view();

	if (type.kind == ValueKind::text && !type.is_array)
		return !value.empty();
	return !value.empty() && value != "0" && value != "f" && value != "{}" && value != "[]";
}

bool
is_number(ValueType type)
{
	return !type.is_array &&
		   (type.kind == ValueKind::integer || type.kind == ValueKind::fraction || type.kind == ValueKind::interval);
}

bool
may_be_cut(const Column &column, ValueType type)
{
	return (column.show == Show::by_type || column.show == Show::error) &&
		   (type.is_array || type.kind == ValueKind::text || type.kind == ValueKind::json ||
			type.kind == ValueKind::bytes);
}

/* Not yet safe for a terminal. */
std::string
readable(const Cell &cell, ValueType type, Show show)
{
	if (cell.is_null() || type.is_array || show == Show::whole)
		return plain_text(cell, type);
	if (show == Show::error)
		return std::string(error_headline(cell.view()));
	if (show == Show::seconds)
		return human_duration(cell.number());
	switch (type.kind)
	{
		case ValueKind::boolean:
			return cell.boolean() ? "yes" : "no";
		case ValueKind::integer:
			return human_count(cell.integer());
		case ValueKind::fraction:
			return human_number(cell.number());
		case ValueKind::interval:
			return human_duration(seconds_of(cell.view()));
		case ValueKind::time:
			return show == Show::age ? human_age(seconds_since(cell.view())) : short_time(cell.view());
		default:
			return plain_text(cell, type);
	}
}

GridCell
fitted(const std::string &text, Show show, size_t width)
{
	if (show == Show::id && text.size() > width)
		return {text.substr(text.size() - short_id_digits)};
	return {cut_to_width(text, width), show == Show::state ? colour_of(text) : Colour::none};
}

} // namespace

Table::Table(std::vector<Column> columns) : columns_(std::move(columns))
{
}

std::vector<size_t>
Table::layout(const Result &result) const
{
	const size_t room = output_width();
	std::vector<size_t> widths = wanted_;
	const auto capped = [&](size_t cap) {
		std::vector<size_t> cut = widths;

		for (size_t i = 0; i < cut.size(); i++)
			if (may_be_cut(columns_[i], type_of(result, columns_[i])))
				cut[i] = std::min(cut[i], cap);
		return cut;
	};
	const auto fits = [&](size_t cap) {
		size_t total = 0;

		for (const size_t width : capped(cap))
			total += width > 0 ? width + column_gap : 0;
		return total <= room + column_gap;
	};
	size_t cap = room;

	if (room == 0)
		return widths;
	for (size_t i = widths.size(); i-- > 0 && !fits(readable_width);)
		if (columns_[i].keep == Keep::if_room)
			widths[i] = 0;
	for (size_t i = 0; i < widths.size() && !fits(readable_width); i++)
		if (columns_[i].show == Show::id)
			widths[i] = std::max(short_id_digits, display_width(columns_[i].title));
	while (cap > least_width && !fits(cap))
		cap--;
	return capped(cap);
}

std::string
Table::page(const Result &result, const std::vector<Row> &rows)
{
	/* more than the widest terminal shows, even if each character has four bytes */
	const size_t most_bytes = output_width() > 0 ? 4 * output_width() + 8 : std::string::npos;
	std::vector<std::vector<std::string>> lines(rows.size());

	if (rows.empty())
		return "";
	resolve(columns_, result);
	wanted_.resize(columns_.size());
	for (size_t i = 0; i < columns_.size(); i++)
	{
		const Column &column = columns_[i];
		const int place = place_of(result, column);
		const ValueType type(result.column_type(place));
		bool is_shown = column.keep == Keep::always || wanted_[i] > 0;
		size_t width = display_width(for_terminal(column.title));

		for (size_t line = 0; line < rows.size(); line++)
		{
			const std::string text = readable(rows[line][place], type, column.show);

			lines[line].push_back(for_terminal(may_be_cut(column, type) ? text.substr(0, most_bytes) : text));
			width = std::max(width, display_width(lines[line].back()));
			is_shown |= is_used(rows[line][place], type);
		}
		wanted_[i] = is_shown ? std::max(wanted_[i], width) : 0;
	}

	const std::vector<size_t> widths = layout(result);
	const bool has_head =
		!std::ranges::equal(widths, widths_, [](size_t now, size_t before) { return (now > 0) == (before > 0); });
	std::vector<std::vector<GridCell>> grid(has_head + lines.size());
	std::vector<GridColumn> shown;

	for (size_t i = 0; i < columns_.size(); i++)
	{
		if (widths[i] == 0)
			continue;
		shown.push_back({widths[i], is_number(type_of(result, columns_[i]))});
		if (has_head)
			grid[0].push_back({cut_to_width(for_terminal(columns_[i].title), widths[i]), Colour::bold});
		for (size_t line = 0; line < lines.size(); line++)
			grid[has_head + line].push_back(fitted(lines[line][i], columns_[i].show, widths[i]));
	}
	widths_ = widths;
	return aligned(shown, grid);
}

std::string
expanded(const Result &result, const Row &row, std::vector<Column> columns)
{
	std::vector<std::vector<GridCell>> grid;
	size_t indent = 0;

	resolve(columns, result);
	std::erase_if(columns, [&](const Column &column) {
		const Cell cell = row[place_of(result, column)];

		return cell.is_null() || (column.keep != Keep::always && !is_used(cell, type_of(result, column)));
	});
	for (const Column &column : columns)
		indent = std::max(indent, display_width(column.title) + column_gap);
	for (const Column &column : columns)
	{
		const Cell cell = row[place_of(result, column)];
		const ValueType type = type_of(result, column);
		std::string text = readable(cell, type, column.show);

		if (type.kind == ValueKind::json && !type.is_array)
			text = indented_json(text, std::max(output_width(), indent + 60) - indent);
		if (column.show == Show::age && !type.is_array)
			text = short_time(cell.view()) + " (" + text + ")";

		std::istringstream lines(for_terminal(text, true) + '\n');

		/* further lines have no title, so that a value cannot pass for another column */
		for (std::string title = for_terminal(column.title), line; std::getline(lines, line); title.clear())
			grid.push_back({{title, Colour::bold}, fitted(line, column.show, std::string::npos)});
	}
	return aligned({{}, {}}, grid);
}

} // namespace queen::cli
