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

RowParser::RowParser(Dialect dialect, bool is_strict) : is_strict_(is_strict)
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

		self.ends_.push_back(self.text_.append(static_cast<const char *>(cell), size).size());
	};
	const auto on_row = [](int, void *data) noexcept { static_cast<RowParser *>(data)->state_ = State::row; };
	const size_t done = csv_parse(&parser_, text.data(), text.size(), on_cell, on_row, this);

	if (done < text.size() && csv_error(&parser_) != CSV_EPARSE)
		throw std::bad_alloc();
	return done;
}

RowParser::State
RowParser::feed(std::string_view line)
{
	const bool has_end = line.ends_with('\n') || line.ends_with('\r');

	if (state_ != State::in_quotes)
	{
		text_.clear();
		ends_.clear();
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
