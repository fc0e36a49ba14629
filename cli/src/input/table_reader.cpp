/*
 * table_reader.cpp: the rows of a table as messages. See table_reader.h.
 */
#include "input/table_reader.h"

#include <fmt/format.h>
#include <strings.h>

#include <algorithm>
#include <map>
#include <set>
#include <utility>

#include "base/text.h"
#include "input/words.h"
#include "output/units.h"

namespace queen::cli
{

namespace
{

constexpr size_t largest_footers = 4 << 20;

/* Excel saves the id 123456789012 as 1.23457E+11, and its neighbors too. */
bool
is_shortened_id(std::string_view cell)
{
	return cell.size() >= 7 && cell.size() <= 11 && cell.substr(cell.size() - 4, 2) == "E+" &&
		   is_one_of(cell[1], ".,") && is_number(cell);
}

bool
is_word_for_totals(std::string_view word)
{
	static const std::set<std::string> words = {
		"total",		  "totals", "grand total", "subtotal", "sum",  "summe", "gesamt", "gesamtsumme", "ergebnis",
		"gesamtergebnis", "totale", "totaal",	   "razem",	   "Итог", "Итого", "合计",	  "合計",		 "集計"};

	return word.size() <= 15 && words.contains(in_lower_case(word.substr(0, word.size() - word.ends_with(':'))));
}

} // namespace

TableReader::TableReader(Reading &reading, const Layout &layout) : reading_(reading), in_(reading.in), layout_(layout)
{
	if (layout.has_titles)
		reading.notes.push_back(
			fmt::format("the column names are in line {}; what is above is left out", layout.first_line));
	if (!layout.has_names)
		name_columns(Cells(layout.width));
}

bool
TableReader::awaits_names() const
{
	return layout_.has_names && header_cells_ == 0;
}

size_t
TableReader::width() const
{
	return columns_.size();
}

std::string
TableReader::to_send_all() const
{
	return fmt::format("Say --header-line {} to send all rows as they are.", layout_.first_line);
}

void
TableReader::name_columns(const Cells &cells)
{
	std::set<std::string> given;
	std::set<std::string> used;
	std::map<std::string, int> next_numbers;

	for (const std::string_view cell : cells)
	{
		columns_.push_back({std::string(cell), clean_name(cell)});
		given.insert(columns_.back().name);
	}
	while (layout_.has_names && !columns_.empty() && columns_.back().name.empty())
		columns_.pop_back();
	for (Column &column : columns_)
	{
		const bool is_given = !column.name.empty();
		const std::string base = is_given ? column.name : fmt::format("column {}", reading_.names.size() + 1);
		int &again = next_numbers.try_emplace(base, 2).first->second;

		column.name = base;
		while (used.contains(column.name) || ((!is_given || column.name != base) && given.contains(column.name)))
			column.name = fmt::format("{} ({})", base, again++);
		used.insert(column.name);
		reading_.names.push_back(column.name);
		append_json_string(column.label, column.name);
		column.label += ": ";
	}
	if (!reading_.options.header_line && is_listing(reading_.names))
		throw in_.error_at(layout_.first_line, "these are the columns in which queen lists messages",
						   "To send the messages themselves, list them as NDJSON and say --root message. " +
							   to_send_all());
	header_cells_ = layout_.has_names ? cells.size() : std::max(cells.size(), layout_.cells);
	for (const Field &field : reading_.options.fields)
		field_columns_.push_back(column_of(field));
	message_.values.resize(field_columns_.size());
}

/* A name goes before a number, and one in the same case before others. */
size_t
TableReader::column_of(const Field &field) const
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
TableReader::repeats_the_names(const Cells &cells) const
{
	const auto is_name = [](const Column &column, std::string_view cell) { return column.cell == cell; };

	return layout_.has_names && columns_.size() > 1 && cells.size() >= columns_.size() &&
		   std::equal(columns_.begin(), columns_.end(), cells.begin(), is_name) &&
		   std::all_of(cells.begin() + std::ssize(columns_), cells.end(), is_blank);
}

/* Joined files may order or spell their columns differently, and a sheet may have one table below another. */
bool
TableReader::begins_another_table(const Cells &cells, bool follows_gap) const
{
	const auto has_cell = [&](const Column &column) {
		return std::ranges::any_of(cells, [&](std::string_view cell) {
			return cell.size() == column.cell.size() &&
				   (cell.empty() || strncasecmp(cell.data(), column.cell.c_str(), cell.size()) == 0);
		});
	};
	const auto is_usual_word = [](std::string_view cell) {
		return cell.find(' ') == std::string_view::npos && is_usual_name(cell);
	};

	if (columns_.size() > 1 && std::ranges::all_of(columns_, has_cell))
		return true;

	const auto names = follows_gap ? std::ranges::count_if(cells, is_plain_name) : 0;

	return names > 1 && names + std::ranges::count_if(cells, is_blank) == std::ssize(cells) &&
		   2 * std::ranges::count_if(cells, is_usual_word) >= names;
}

/* Formulas that were filled down too far have only zeros. */
bool
TableReader::has_a_sum(const Cells &cells) const
{
	for (size_t i = 0; i < std::min(cells.size(), columns_.size()); i++)
		if (columns_[i].sum.may_be(cells[i]))
			return true;
	return std::ranges::all_of(
		cells, [](std::string_view cell) { return cell.find_first_of("123456789") == std::string_view::npos; });
}

bool
TableReader::looks_like_totals(const Cells &cells) const
{
	const auto first = std::ranges::find_if_not(cells, is_blank);
	const std::string_view label = trimmed(*first);
	const auto has_gaps = [&] { return std::ranges::find(cells, "") != cells.end(); };
	const auto has_only_numbers = [&] {
		return std::all_of(first + 1, cells.end(),
						   [](std::string_view cell) { return is_blank(cell) || is_number(cell); });
	};

	/* in lower case, "sum" may be what a job is to do with its numbers */
	if (is_word_for_totals(label))
		return cells.size() == 2 || has_gaps() || (label != "sum" && has_only_numbers());
	if (const size_t space = label.find(' ');
		space != std::string_view::npos && is_word_for_totals(label.substr(0, space)))
		return has_gaps() && has_only_numbers();
	if (!footers_.empty() && is_among(in_lower_case(label), "average mean count min max tax vat"))
		return has_only_numbers();
	/* without a label, they lack a cell that all other rows have; a lone number may also be an average or a count */
	return first - cells.begin() > most_leading_blanks_ && rows_ > 1 && is_number(label) && has_only_numbers() &&
		   (!reading_.options.is_in_a_hurry || in_.bytes.size >= 0) &&
		   (!footers_.empty() || has_a_sum(cells) || std::all_of(first + 1, cells.end(), is_blank));
}

/* A footnote is a phrase that stands apart, or says what it is. */
const char *
TableReader::kind_of_footer(const Cells &cells, bool follows_gap) const
{
	const auto first = std::ranges::find_if_not(cells, is_blank);

	if (cells.size() > 1 && !reading_.options.accepted.totals && looks_like_totals(cells))
		return "totals";
	if (first + 1 - cells.begin() >= std::ssize(columns_) || !std::all_of(first + 1, cells.end(), is_blank))
		return nullptr;

	const std::string_view text = trimmed(*first);
	const std::string_view word = text.substr(0, text.find(' '));

	return word != text &&
				   (follows_gap || !footers_.empty() || is_among(word, "Source: Sources: Note: Notes: Quelle: *"))
			   ? "a footnote"
			   : nullptr;
}

/* psql prints a cell with line breaks as if it were several rows. */
void
TableReader::check_row_count(std::int64_t line, std::string_view count)
{
	if (const std::int64_t rows = std::exchange(rows_, 0);
		rows > std::strtoll(std::string(count.substr(1)).c_str(), nullptr, 10))
		throw in_.error_at(line, fmt::format("the table ends with {}, but has {}", count, rows),
						   "A cell may have line breaks, which \"psql --csv\" would quote. " + to_send_all());
}

void
TableReader::Oddity::add(std::int64_t line)
{
	if (count++ == 0)
		first_line = line;
}

/* A surplus cell shifts its neighbors even if the last is empty. That is harmless only if most rows end so. */
std::optional<Error>
TableReader::check_width(std::int64_t line, const Cells &cells)
{
	const Accepted &accepted = reading_.options.accepted;
	const auto error = [&](size_t expected, const char *hint) {
		return in_.error_at(
			line,
			fmt::format("the row has {} instead of {}: {}", counted(std::ssize(cells), "cell"), expected,
						listed({cells.begin(), cells.begin() + std::min<std::ptrdiff_t>(std::ssize(cells), 1000)}, 8)),
			hint);
	};

	if (cells.size() < columns_.size())
	{
		/* a lone cell is more likely the rest of a text that lacks its quotes */
		const bool looks_damaged = may_be_cut_off || (cells.size() == 1 && columns_.size() > 2);

		if (!accepted.short_rows && (!reading_.options.allows_omitted_cells || looks_damaged))
			return error(
				columns_.size(),
				"The file may be cut off, or a cell with a line break may lack its quotes. Say --accept short-rows to send such rows without their last columns, or --skip-bad to leave them out.");
		short_.add(line);
	}
	else if (cells.size() > header_cells_ && layout_.dialect.separator != 0 &&
			 (cells.size() > layout_.cells ||
			  !std::all_of(cells.begin() + static_cast<std::ptrdiff_t>(header_cells_), cells.end(), is_blank)))
	{
		if (!accepted.long_rows)
			return error(
				header_cells_,
				"A cell that contains the separator needs quotes. Say --accept long-rows to send surplus cells as \"column N\", or --skip-bad to leave such rows out.");
		long_.add(line);
	}
	return std::nullopt;
}

/* Cells that a short row lacks are left out, and so are empty ones of columns without a name. */
void
TableReader::take_row(std::int64_t line, const Cells &cells)
{
	if (const std::optional<Error> fault = check_width(line, cells))
		return reading_.refuse(*fault);
	rows_++;
	most_leading_blanks_ = std::max(most_leading_blanks_, std::ranges::find_if_not(cells, is_blank) - cells.begin());
	for (size_t i = 0; i < field_columns_.size(); i++)
	{
		const size_t column = field_columns_[i];

		message_.values[i] = column < cells.size() && !is_null(cells[column]) ? reading_.key_of(cells[column]) : "";
		if (is_shortened_id(message_.values[i]) && !reading_.options.accepted.rounded_numbers)
			return reading_.refuse(in_.error_at(line,
												fmt::format("{}: {} looks like an id that a spreadsheet has rounded",
															reading_.options.fields[i].as_given(), message_.values[i]),
												"Send the workbook itself, or say --accept rounded-numbers."));
	}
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
		}
		if (is_null(cells[i]))
			json_ += "null";
		else
			append_json_string(json_, cells[i]);
	}
	json_ += '}';
	message_.line = line;
	message_.content = json_;
	reading_.take(message_);
}

void
TableReader::take_footers()
{
	footers_size_ = 0;
	for (const Footer &footer : std::exchange(footers_, {}))
		take_row(footer.line, {footer.cells.begin(), footer.cells.end()});
}

void
TableReader::add(std::int64_t line, std::int64_t last_line, const Cells &cells)
{
	/* a table that was copied from Markdown ends with a fence, and one from DOS with Ctrl-Z */
	if (std::ranges::all_of(cells, is_blank) ||
		(!awaits_names() && cells.size() == 1 && (cells[0] == "```" || cells[0] == "\x1a")))
		return;

	const bool is_adjacent = line <= std::exchange(last_line_, last_line) + 1;
	const bool follows_gap = !is_adjacent && has_adjacent_rows_;
	const bool is_wary = !reading_.options.header_line && !layout_.dialect.has_escapes;

	if (awaits_names())
		return name_columns(cells);
	has_adjacent_rows_ |= is_adjacent;
	if (is_wary && is_row_count(cells))
		check_row_count(line, cells[0]);
	if (repeats_the_names(cells))
		return repeated_.add(line);
	if (((columns_.size() > 1 || (layout_.dialect.is_aligned && drawn_.count == 0)) && is_rule(cells)) ||
		is_row_count(cells))
		return drawn_.add(line);
	if (is_wary && begins_another_table(cells, follows_gap))
		throw in_.error_at(line, "another table begins here, whose columns differ",
						   "Send each table by itself. " + to_send_all());
	if (is_wary && columns_.size() == 1 && cells[0] == columns_[0].cell && is_usual_name(cells[0]))
		return refuse(in_.error_at(line, "this row repeats the column's name, as in joined files",
								   to_send_all() + " Say --skip-bad to leave it out."));
	if (const char *what = is_wary && footers_size_ < largest_footers ? kind_of_footer(cells, follows_gap) : nullptr)
	{
		for (const std::string_view cell : cells)
			footers_size_ += sizeof(std::string) + cell.size();
		return footers_.push_back({line, {cells.begin(), cells.end()}, what});
	}
	if (reading_.options.header_line)
		ends_with_footer_ = layout_.has_names && kind_of_footer(cells, follows_gap) != nullptr;
	for (size_t i = 0; i < std::min(cells.size(), columns_.size()); i++)
		columns_[i].sum.add(cells[i]);
	ends_with_bare_numbers_ =
		rows_ > 1 && std::ranges::find_if_not(cells, is_blank) - cells.begin() > most_leading_blanks_ &&
		std::ranges::all_of(cells, [](std::string_view cell) { return is_blank(cell) || is_number(cell); });
	take_footers();
	take_row(line, cells);
}

void
TableReader::refuse(const Error &fault)
{
	if (awaits_names())
		throw Error(fault);
	take_footers();
	reading_.refuse(fault);
}

void
TableReader::refuse_footers()
{
	footers_size_ = 0;
	for (const Footer &footer : std::exchange(footers_, {}))
		reading_.refuse(in_.error_at(footer.line,
									 fmt::format("this row at the end looks like {}, not like a message", footer.what),
									 to_send_all() + " Say --skip-bad to leave it out."));
}

void
TableReader::finish()
{
	refuse_footers();
	if (ends_with_footer_)
		reading_.notes.emplace_back(
			"the last row looks like totals or a footnote, but with --header-line it is a message");
	else if (ends_with_bare_numbers_ && !reading_.options.accepted.totals)
		reading_.notes.emplace_back(
			"the last row has only numbers and no first cell; it has no sum, so it is a message");
	for (const Oddity &oddity : {short_, long_, repeated_, drawn_})
		if (oddity.count > 0)
			reading_.notes.push_back(
				fmt::format("{} {} (first in line {})", counted(oddity.count, "row"), oddity.what, oddity.first_line));
}

} // namespace queen::cli
