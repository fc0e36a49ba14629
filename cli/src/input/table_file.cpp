/*
 * table_file.cpp: the rows of CSV and its relatives. See table_file.h.
 */
#include "input/table_file.h"

#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "input/code_page.h"
#include "input/encoding.h"
#include "input/json_value.h"
#include "input/table_reader.h"
#include "input/words.h"

namespace queen::cli
{

namespace
{

constexpr const char *quote_hint =
	"A quote inside a quoted cell is written twice. If quotes mean nothing in this file, say --no-quotes.";

class TableFile
{
  public:
	TableFile(Reading &reading, const Layout &layout, bool is_encoding_known)
		: reading_(reading), in_(reading.in), layout_(layout), parser_(layout.dialect, true), table_(reading, layout),
		  is_encoding_known_(is_encoding_known)
	{
	}

	void read();

  private:
	std::string_view decode(size_t length);
	bool looks_like_row(std::string_view line, bool is_first);
	bool next_row();
	void check_quoted_lines() const;
	void check_for_nulls() const;

	Reading &reading_;
	Stream &in_;
	const Layout layout_;
	RowParser parser_;
	TableReader table_;
	bool is_encoding_known_;
	std::optional<CodePage> code_page_;
	std::string converted_;

	/* About the row. */
	std::optional<Error> fault_;
	std::int64_t first_line_ = 0;
	std::int64_t last_line_ = 0;
	bool has_full_lines_ = false; /* each looks like a row */
	bool begins_with_number_ = false;
};

/* The next line in UTF-8. The encoding is settled at the first that is not ASCII, however late that comes. */
std::string_view
TableFile::decode(size_t length)
{
	const auto line = [&] { return in_.window().substr(0, length); };

	if (is_ascii(line()))
		return line();
	if (!std::exchange(is_encoding_known_, true) && !is_utf8(line()))
	{
		while (in_.window().size() < sample_size &&
			   (!reading_.options.is_in_a_hurry || in_.bytes.is_ready_by(Moment::clock::now())) && in_.more())
			;
		code_page_ = CodePage::recognize(in_.window());
		if (code_page_)
			reading_.notes.push_back("the text is read as " + code_page_->name + "; --encoding names another encoding");
	}
	if (auto text = code_page_ && code_page_->fits(line()) ? code_page_->convert(line()) : std::nullopt)
		return converted_ = std::move(*text);
	if (!fault_ && !is_utf8(line()))
		fault_ = not_utf8(in_, last_line_, line());
	else if (!fault_ && code_page_)
		fault_ = in_.error_at(last_line_, "this line is in UTF-8, but earlier ones are in " + code_page_->name,
							  "If files were joined, send each by itself. Otherwise say --encoding " +
								  code_page_->name + ".");
	return line();
}

/* For the lines of a row that has several. */
bool
TableFile::looks_like_row(std::string_view line, bool is_first)
{
	const char separator = layout_.dialect.separator;
	const bool has_number = is_number(line.substr(0, line.find(separator)));

	if (is_first)
		begins_with_number_ = has_number;
	return has_number == begins_with_number_ &&
		   static_cast<size_t>(std::ranges::count(line, separator)) + 1 == table_.width() &&
		   /* an address or a sentence has a space after its comma */
		   (layout_.dialect.is_spaced || separator == '\t' ||
			line.find(std::string{separator, ' '}) == std::string_view::npos) &&
		   /* a writer that quotes neighboring cells means its quotes */
		   line.find(std::string{'"', separator, '"'}) == std::string_view::npos;
}

bool
TableFile::next_row()
{
	fault_.reset();
	first_line_ = in_.line();
	has_full_lines_ = true;
	for (size_t size = 0;;)
	{
		size_t length = length_of_line(in_.window(), in_.line_end);

		for (size_t searched = in_.window().size(); length == std::string_view::npos && in_.more();
			 searched = in_.window().size())
			if (length_of_line(in_.window().substr(searched), in_.line_end) != std::string_view::npos)
				length = length_of_line(in_.window(), in_.line_end);

		table_.may_be_cut_off = length == std::string_view::npos;
		length = std::min(length, in_.window().size());
		last_line_ = in_.line();
		if (length == 0 && size == 0)
			return false;
		if (length == 0 || size > longest_row)
			throw in_.error_at(first_line_, "a cell in this row begins with a quote that is never closed", quote_hint);

		const std::string_view text = decode(length);
		/* joined files have a mark each */
		const RowParser::State state =
			parser_.feed(text.substr(size == 0 && text.starts_with(byte_order_mark) ? 3 : 0));

		if (!fault_ && text.find('\0') != std::string_view::npos)
			fault_ = in_.error_at(last_line_, "PostgreSQL cannot store the zero byte in this row");
		if (size > 0 || state == RowParser::State::in_quotes)
			has_full_lines_ &= looks_like_row(text, size == 0);
		in_.consume(length);
		if (state == RowParser::State::stray_text && size > 0)
			throw in_.error_at(
				first_line_,
				fmt::format("in the row that goes on to line {}, text follows a closing quote", last_line_),
				quote_hint);
		if (state == RowParser::State::stray_text)
			fault_ = in_.error_at(last_line_, "text follows a closing quote", quote_hint);
		if (state == RowParser::State::bad_escape)
			fault_ = in_.error_at(last_line_, "the row has a backslash sequence that COPY does not write",
								  "Say --input tsv if backslashes are ordinary characters.");
		if (state != RowParser::State::in_quotes)
			return true;
		size += length;
	}
}

/* Two stray quotes make one cell of the rows between them. Prose has commas, so these need more evidence than tabs. */
void
TableFile::check_quoted_lines() const
{
	if (last_line_ == first_line_ || !has_full_lines_ || table_.width() < 2 ||
		reading_.options.accepted.multiline_cells)
		return;
	if (is_one_of(layout_.dialect.separator, ",; ") && (last_line_ - first_line_) * (table_.width() - 1) < 4)
		return;
	throw in_.error_at(
		first_line_, fmt::format("does a quoted cell go on to line {}, or is each of these lines a row?", last_line_),
		"Say --accept multiline-cells if it is one cell, or --no-quotes if quotes mean nothing in this file.");
}

void
TableFile::check_for_nulls() const
{
	if (layout_.dialect.separator == '\t' && !layout_.dialect.has_escapes && reading_.options.separator == 0 &&
		std::ranges::count(parser_.cells, null_cell) > 0)
		throw in_.error_at(first_line_, "does \\N mean null?",
						   "Say --input copy if this is the text format of COPY, or --input tsv if it is text.");
}

void
TableFile::read()
{
	const char *const separator = name_of_separator(layout_.dialect.separator);

	reading_.kind = separator != nullptr ? fmt::format("a table with {}s", separator)
										 : fmt::format("a table with \"{}\"", layout_.dialect.separator);
	if (layout_.dialect.has_escapes && reading_.options.kind != InputKind::copy)
		reading_.notes.emplace_back("this is the text format of COPY, so \\N is null; --input tsv keeps backslashes");
	while (in_.line() < layout_.first_line && in_.next_line())
		;
	while (next_row())
	{
		check_quoted_lines();
		if (fault_)
			table_.refuse(*fault_);
		else
		{
			check_for_nulls();
			table_.add(first_line_, last_line_, parser_.cells);
		}
	}
	table_.finish();
}

} // namespace

void
read_table(Reading &reading, const Layout &layout, bool is_encoding_known)
{
	TableFile(reading, layout, is_encoding_known).read();
}

} // namespace queen::cli
