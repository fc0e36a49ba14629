/*
 * table.cpp: the rows of a table as messages. See table.h.
 */
#include "input/table.h"

#include <fmt/format.h>

#include <utility>

#include "base/text.h"
#include "input/words.h"
#include "output/units.h"

namespace queen::cli
{

std::string
clean_name(std::string_view cell)
{
	std::string name(cell);

	for (const std::string_view gap : {"\ufeff", "\u00a0", "\t", "\r", "\n", "\v", "\f", "  "})
		for (size_t at = 0; (at = name.find(gap, at)) != std::string::npos;)
			name.replace(at, gap.size(), " ");
	return std::string(without_blanks(name));
}

TableReader::TableReader(Reading &reading, SampleRows sample, bool is_sheet) : reading_(reading), in_(reading.in)
{
	const SampleRow *const names = find_header(reading, sample);

	if (names == nullptr)
		header.resize(most_usual(sample, &SampleRow::width));
	else
	{
		if (names != sample.data())
			reading.note("what is above the column names is left out", names->line);
		header.assign(names->cells.data(), names->cells.data() + names->width);
		last_line_ = header_line = names->line;
		sample = sample.subspan(names + 1 - sample.data());
	}
	usual_size_ = most_usual(sample, &SampleRow::size);
	if (!is_sheet)
		header_size_ = names != nullptr ? names->size : usual_size_;
	to_send_all_ = fmt::format("Say --header-line {} to send all rows as they are.", header_line);
	name_columns();
	if (!reading.options.header_line && is_listing(reading.names))
		throw in_.error_at(header_line, "these are the columns in which queen lists messages",
						   "To send the messages themselves, list them as NDJSON and say --root message. " +
							   to_send_all_);
	for (const Field &field : reading.options.fields)
		field_columns_.push_back(column_of(field));
	message_.values.resize(field_columns_.size());
}

void
TableReader::name_columns()
{
	std::set<std::string> given;
	std::set<std::string> used;
	std::map<std::string, int> repeats;

	std::ranges::transform(header, std::inserter(given, given.end()), clean_name);
	for (const std::string &cell : header)
	{
		const std::string own = clean_name(cell);
		const std::string base = own.empty() ? fmt::format("column {}", labels_.size() + 1) : own;
		std::string name = base;

		while ((name != own && given.contains(name)) || !used.insert(name).second)
			name = fmt::format("{} ({})", base, 1 + ++repeats[base]);
		reading_.names.push_back(name);
		append_json_string(labels_.emplace_back(), name);
		labels_.back() += ": ";
	}
}

/* A name goes before a number, and one in the same case before others. */
size_t
TableReader::column_of(const Field &field) const
{
	const std::string wanted = clean_name(field.name);
	const std::string where = field.as_given() + ": " + in_.bytes.name;
	const size_t number = ordinal_of(field.name);

	for (const bool is_exact : {true, false})
	{
		std::vector<size_t> found;

		for (size_t i = 0; i < header.size(); i++)
			if (is_exact ? clean_name(header[i]) == wanted : lower_case(reading_.names[i]) == lower_case(wanted))
				found.push_back(i + 1);
		if (found.size() > 1)
			throw Error(fmt::format("{} has {} columns of that name", where, found.size()),
						fmt::format("Say {0} {1} or {0} {2}.", field.option, found[0], found[1]));
		if (!found.empty())
			return found[0] - 1;
	}
	if (number < 1 || number > header.size())
		throw Error(where + " has no such column",
					fmt::format("There are {}, or the numbers 1 to {}.", listed(reading_.names), header.size()));
	return number - 1;
}

/* Joined files may order or spell their columns differently, and a sheet may have one table below another. */
bool
TableReader::is_another_header(const Cells &cells, bool follows_gap) const
{
	const auto is_in_row = [&](const std::string &name) {
		return std::ranges::any_of(cells, [&](std::string_view cell) {
			return cell.size() == name.size() && lower_case(cell) == lower_case(name);
		});
	};
	const auto names = follows_gap ? std::ranges::count_if(cells, is_plain_name) : 0;

	return std::ranges::all_of(header, is_in_row) ||
		   (names > 1 && names + std::ranges::count_if(cells, is_blank) == std::ssize(cells) &&
			(names > std::ssize(header) || (has_digit(json_) && std::ranges::none_of(cells, has_digit))));
}

bool
TableReader::is_footer(const Cells &cells, bool follows_gap) const
{
	const auto first = std::ranges::find_if_not(cells, is_blank);
	const std::string_view label = without_blanks(*first);
	const std::string_view word = label.substr(0, std::min(label.find_first_of(" :"), size_t{20}));
	const auto texts =
		std::count_if(first + 1, cells.end(), [](auto cell) { return !has_digit(cell) && !is_blank(cell); });

	/* a footnote is a phrase that stands apart, or says what it is */
	if (word != label && first + 1 - cells.begin() < std::ssize(header) &&
		std::all_of(first + 1, cells.end(), is_blank) &&
		(follows_gap || !footers_.empty() || is_among(word, "Source Sources Note Notes Quelle *")))
		return true;
	if (cells.size() < 2 || reading_.options.accepted.contains("totals"))
		return false;
	if (is_among(lower_case(word), "total totals grand subtotal sum summe gesamt gesamtsumme ergebnis gesamtergebnis "
								   "totale totaal razem Итог Итого 合计 合計 集計"))
		return std::ranges::any_of(cells, is_blank) ||
			   (texts == 0 && label != "sum" && label.size() <= word.size() + 1);
	if (texts > 0 || !footers_.empty())
		return texts == 0 && (has_digit(label) ? first - cells.begin() > most_leading_blanks_
											   : is_among(lower_case(word), "average mean count min max tax vat"));
	/* without a label, totals lack a cell that all other rows have; a live pipe cannot wait for the next row */
	return first - cells.begin() > most_leading_blanks_ && rows_ > 1 && has_digit(label) &&
		   !reading_.options.is_in_a_hurry;
}

/* Cells that a short row lacks are left out, and so are empty ones of columns without a name. */
void
TableReader::take_row(std::int64_t line, const Cells &cells)
{
	const bool is_short = cells.size() < header.size();
	const std::string oddity = is_short ? "short-rows" : "long-rows";

	/* a surplus cell shifts its neighbors even if the last is empty, unless most rows end so */
	if ((is_short ||
		 (cells.size() > header_size_ &&
		  (cells.size() > usual_size_ || !std::ranges::all_of(std::span(cells).subspan(header_size_), is_blank)))) &&
		!reading_.options.accepted.contains(oddity))
		return reading_.refuse(
			in_.error_at(line,
						 fmt::format("the row has {} instead of {}: {}", counted(std::ssize(cells), "cell"),
									 is_short ? header.size() : header_size_, listed({cells.begin(), cells.end()}, 8)),
						 "The file may be cut off, or a cell may lack its quotes. Say --accept " + oddity +
							 " to send such rows as they are, or --skip-bad to leave them out."));
	rows_++;
	most_leading_blanks_ = std::max(most_leading_blanks_, std::ranges::find_if_not(cells, is_blank) - cells.begin());
	for (size_t i = 0; i < field_columns_.size(); i++)
	{
		const size_t column = field_columns_[i];
		const std::string &key = message_.values[i] =
			column < cells.size() && cells[column].data() != null_cell ? reading_.key_of(cells[column], line) : "";

		/* Excel saves the id 123456789012 as 1.23457E+11, and its neighbors too */
		if (key.size() >= 7 && key.size() <= 11 && is_one_of(key[1], ".,") && key.find("E+") == key.size() - 4 &&
			!reading_.options.accepted.contains("rounded-numbers"))
			return reading_.refuse(in_.error_at(line,
												fmt::format("{}: {} looks like an id that a spreadsheet has rounded",
															reading_.options.fields[i].as_given(), key),
												"Send the workbook itself, or say --accept rounded-numbers."));
	}
	json_ = "{";
	for (size_t i = 0; i < cells.size(); i++)
	{
		if (cells[i].empty() && (i >= header.size() || (header_line > 0 && is_blank(header[i]))))
			continue;
		json_ += json_.size() > 1 ? ", " : "";
		if (i < header.size())
			json_ += labels_[i];
		else
		{
			std::string name = fmt::format("column {}", i + 1);

			while (std::ranges::count(reading_.names, name) > 0)
				name += " (extra)";
			json_ += '"' + name + "\": ";
		}
		if (cells[i].data() == null_cell)
			json_ += "null";
		else
			append_json_string(json_, cells[i]);
	}
	message_.line = line;
	message_.content = json_ += '}';
	reading_.take(message_);
}

void
TableReader::add(std::int64_t line, std::int64_t last_line, const Cells &cells)
{
	/* a table that was copied from Markdown ends with a fence, and one from DOS with Ctrl-Z */
	if (std::ranges::all_of(cells, is_blank) || (cells.size() == 1 && (cells[0] == "```" || cells[0] == "\x1a")))
		return;

	const bool is_adjacent = line <= std::exchange(last_line_, last_line) + 1;
	const bool follows_gap = !is_adjacent && has_adjacent_rows_;
	const bool is_wary = !reading_.options.header_line && reading_.options.kind != InputKind::copy;
	const bool is_count = cells[0].starts_with('(');

	has_adjacent_rows_ |= is_adjacent;
	if (header_line > 0 && header.size() > 1 && std::ranges::mismatch(header, cells).in1 == header.end() &&
		std::ranges::all_of(std::span(cells).subspan(header.size()), is_blank))
		return reading_.note("repeated column names are left out", line);
	/* in a single column, dashes may be a value */
	if (is_decoration(cells) && (header.size() > 1 || is_count || line == header_line + 1))
	{
		if (is_wary && is_count && std::exchange(rows_, 0) > std::stoll(std::string(cells[0].substr(1, 18))))
			throw in_.error_at(line, fmt::format("the table ends with {}, but has more", cells[0]),
							   "A cell may have line breaks, which \"psql --csv\" would quote. " + to_send_all_);
		return reading_.note("dashes and the number of rows are left out", line);
	}
	if (is_wary && is_another_header(cells, follows_gap))
		throw in_.error_at(
			line, "another table begins here, with a header of its own",
			fmt::format("Send each table by itself, or say --header-line {} to begin here. {}", line, to_send_all_));
	if (is_wary && footers_.size() < most_sample_rows && is_footer(cells, follows_gap))
		return footers_.push_back({line, {cells.begin(), cells.end()}});
	/* subtotals stand between messages */
	if (std::ranges::any_of(footers_, [](const SampleRow &row) {
			return lower_case(*std::ranges::find_if_not(row.cells, is_blank)).starts_with("subtotal");
		}))
		finish();
	for (const SampleRow &footer : std::exchange(footers_, {}))
		take_row(footer.line, {footer.cells.begin(), footer.cells.end()});
	take_row(line, cells);
}

void
TableReader::finish()
{
	for (const SampleRow &footer : std::exchange(footers_, {}))
		reading_.refuse(
			in_.error_at(footer.line, "this row looks like totals or a footnote, not like a message",
						 to_send_all_ + " Say --accept totals to send totals, or --skip-bad to leave such rows out."));
}

} // namespace queen::cli
