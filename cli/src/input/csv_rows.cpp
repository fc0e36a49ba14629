/*
 * csv_rows.cpp: the cells of a table's rows. See csv_rows.h.
 */
#include "input/csv_rows.h"

#include <algorithm>
#include <new>

namespace queen::cli
{

size_t
length_of_line(std::string_view text, char line_end)
{
	const size_t usual = text.find(line_end);
	const size_t end = std::min(usual, text.substr(0, usual).find(line_end == '\n' ? '\r' : '\n'));

	if (end == std::string_view::npos)
		return end;
	return end + (text.substr(end).starts_with("\r\n") ? 2 : 1);
}

RowParser::RowParser(Dialect dialect, bool is_strict) : dialect_(dialect), is_strict_(is_strict)
{
	csv_init(&parser_, CSV_REPALL_NL | (is_strict ? CSV_STRICT : 0));
	csv_set_delim(&parser_, dialect.separator);
	csv_set_blk_size(&parser_, 1 << 16);
	/* a byte that UTF-8 does not have */
	if (!dialect.has_quotes)
		csv_set_quote(&parser_, 0xff);
	if (dialect.is_spaced)
		csv_set_space_func(&parser_, [](unsigned char byte) -> int { return byte == ' '; });
	else
		csv_set_space_func(&parser_, [](unsigned char) { return 0; });
}

RowParser::~RowParser()
{
	csv_free(&parser_);
}

size_t
RowParser::parse(std::string_view text)
{
	const auto on_cell = [](void *cell, size_t size, void *data) noexcept {
		auto &self = *static_cast<RowParser *>(data);

		try
		{
			self.ends_.push_back(self.text_.append(static_cast<const char *>(cell), size).size());
		}
		catch (const std::bad_alloc &)
		{
			self.is_out_of_memory_ = true;
		}
	};
	const auto on_row = [](int, void *data) noexcept { static_cast<RowParser *>(data)->state_ = State::row; };
	const size_t done = csv_parse(&parser_, text.data(), text.size(), on_cell, on_row, this);

	if (is_out_of_memory_ || (done < text.size() && csv_error(&parser_) != CSV_EPARSE))
		throw std::bad_alloc();
	return done;
}

RowParser::State
RowParser::split_escaped(std::string_view line)
{
	constexpr std::string_view escapes = "bfnrtv\\";
	constexpr std::string_view meanings = "\b\f\n\r\t\v\\";

	line = line.substr(0, line.find_last_not_of("\r\n") + 1);
	cells.clear();
	text_.clear();
	text_.reserve(line.size()); /* the cells point into it */
	if (line == "\\.")
		return State::row;
	for (size_t at = 0; at <= line.size(); at++)
	{
		const size_t first = at;
		const size_t begin = text_.size();
		bool is_valid = true;

		for (; at < line.size() && line[at] != dialect_.separator; at++)
			if (line[at] != '\\')
				text_ += line[at];
			else if (at + 1 == line.size())
				is_valid = false;
			else
			{
				const size_t known = escapes.find(line[++at]);

				is_valid &= known != std::string_view::npos || line[at] == dialect_.separator;
				text_ += known != std::string_view::npos ? meanings[known] : line[at];
			}
		if (line.substr(first, at - first) == null_cell)
			cells.emplace_back(null_cell);
		else if (is_valid || !is_strict_)
			cells.push_back(std::string_view(text_).substr(begin));
		else
			return State::bad_escape;
	}
	return State::row;
}

RowParser::State
RowParser::feed(std::string_view line)
{
	const bool has_end = line.ends_with('\n') || line.ends_with('\r');

	if (dialect_.has_escapes)
		return split_escaped(line);
	if (state_ != State::in_quotes)
	{
		text_.clear();
		ends_.clear();
		/* libcsv goes byte by byte, so it gets the row only from the first quoted cell on, or its last cell */
		while (!dialect_.is_spaced && !line.starts_with('"'))
		{
			const size_t end = line.find(dialect_.separator);

			if (end == std::string_view::npos || end + 1 == line.size() || line[end + 1] == '\n' ||
				line[end + 1] == '\r')
				break;
			ends_.push_back(text_.append(line.substr(0, end)).size());
			line.remove_prefix(end + 1);
		}
	}
	state_ = State::in_quotes;
	for (line.remove_prefix(parse(line)); !line.empty(); line.remove_prefix(parse(line)))
	{
		if (parser_.quoted != 0)
		{
			csv_fini(&parser_, nullptr, nullptr, nullptr);
			return state_ = State::stray_text;
		}
		/* a quote in a cell that does not begin with one, as in 5" wide, can only mean itself */
		csv_set_opts(&parser_, CSV_REPALL_NL);
		line.remove_prefix(parse(line.substr(0, 1)));
		csv_set_opts(&parser_, CSV_REPALL_NL | (is_strict_ ? CSV_STRICT : 0));
	}
	if (!has_end)
		parse("\n");
	if (state_ == State::row)
	{
		size_t begin = 0;

		cells.clear();
		for (const size_t end : ends_)
		{
			cells.emplace_back(text_.data() + begin, end - begin);
			begin = end;
		}
	}
	return state_;
}

} // namespace queen::cli
