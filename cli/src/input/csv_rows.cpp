/*
 * csv_rows.cpp: the cells of a table's rows. See csv_rows.h.
 */
#include "input/csv_rows.h"

#include <utility>

namespace queen::cli
{

RowParser::RowParser(Dialect dialect) : dialect_(dialect)
{
	csv_init(&parser_, CSV_REPALL_NL | CSV_STRICT);
	csv_set_delim(&parser_, dialect.separator);
	csv_set_blk_size(&parser_, 1 << 16);
	/* UTF-8 has no byte 0xff */
	csv_set_quote(&parser_, dialect.has_quotes ? '"' : 0xff);
	csv_set_space_func(
		&parser_,
		dialect.is_spaced ? [](unsigned char byte) -> int { return byte == ' '; } : [](unsigned char) { return 0; });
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
			self.texts_.resize(std::max(self.texts_.size(), self.count_ + 1));
			self.texts_[self.count_++].assign(static_cast<const char *>(cell), size);
		}
		catch (const std::bad_alloc &)
		{
			self.is_out_of_memory_ = true;
		}
	};
	const auto on_row = [](int, void *data) noexcept { static_cast<RowParser *>(data)->is_complete_ = true; };
	const size_t done = csv_parse(&parser_, text.data(), text.size(), on_cell, on_row, this);

	if (is_out_of_memory_ || (done < text.size() && csv_error(&parser_) != CSV_EPARSE))
		throw std::bad_alloc();
	return done;
}

void
RowParser::unescape()
{
	constexpr std::string_view escapes = "bfnrtv\\";
	constexpr std::string_view meanings = "\b\f\n\r\t\v\\";

	if (count_ == 1 && texts_[0] == "\\.")
		count_ = 0;
	for (size_t i = 0; i < count_; i++)
	{
		const bool is_null = texts_[i] == null_cell;
		std::string text;

		for (size_t at = 0; !is_null && at < texts_[i].size(); at++)
			if (texts_[i][at] != '\\')
				text += texts_[i][at];
			else if (const size_t known = escapes.find(texts_[i][++at]); known != std::string_view::npos)
				text += meanings[known];
			else if (at == texts_[i].size() && i + 1 < count_)
			{
				/* the separator was escaped, so the next cell is the rest of this one */
				text += dialect_.separator;
				i++;
				at = SIZE_MAX;
			}
			else
				is_bad = true;
		cells.push_back(is_null ? std::string_view(null_cell) : texts_[i] = text);
	}
}

bool
RowParser::feed(std::string_view line)
{
	const bool has_end = line.ends_with('\n') || line.ends_with('\r');

	if (is_complete_)
		count_ = 0;
	is_bad = is_complete_ = false;
	for (line.remove_prefix(parse(line)); !line.empty(); line.remove_prefix(parse(line)))
	{
		if (parser_.quoted != 0)
		{
			csv_fini(&parser_, nullptr, nullptr, nullptr);
			is_bad = is_complete_ = true;
			break;
		}
		/* a quote in a cell that does not begin with one, as in 5" wide, can only mean itself */
		csv_set_opts(&parser_, CSV_REPALL_NL);
		line.remove_prefix(parse(line.substr(0, 1)));
		csv_set_opts(&parser_, CSV_REPALL_NL | CSV_STRICT);
	}
	if (!has_end)
		parse("\n");
	/* without quotes, a row is one line, even with the byte that stands for them */
	if (!dialect_.has_quotes && !std::exchange(is_complete_, true))
		csv_fini(&parser_, nullptr, nullptr, nullptr);
	cells.clear();
	if (dialect_.has_escapes)
		unescape();
	else if (is_complete_)
		cells.assign(texts_.data(), texts_.data() + count_);
	return is_complete_;
}

} // namespace queen::cli
