/*
 * csv_file.cpp: the rows of CSV and its relatives, as libcsv splits them, for a table. See messages.h.
 */
#include <csv.h>
#include <fmt/format.h>

#include <utility>

#include "base/text.h"
#include "input/table.h"
#include "input/words.h"

namespace queen::cli
{

namespace
{

constexpr const char *quote_hint =
	"A quote inside a quoted cell is written twice. If quotes mean nothing in this file, say --no-quotes.";

struct Dialect
{
	char separator;
	bool has_quotes = true;
	bool has_escapes = false; /* COPY's text format */
	bool is_spaced = false;	  /* spaces around cells are not part of them */
};

class RowParser
{
  public:
	explicit RowParser(Dialect dialect);
	RowParser(const RowParser &) = delete;
	RowParser &operator=(const RowParser &) = delete;
	~RowParser();

	/* Takes a line with its end, which the last may lack. Returns false if a quoted cell goes on in the next. */
	bool feed(std::string_view line);

	Cells cells;		 /* of the last complete row */
	bool is_bad = false; /* text follows a closing quote, or COPY writes no such escape */

  private:
	static void on_cell(void *cell, size_t size, void *data) noexcept;
	size_t parse(std::string_view text);
	void unescape();

	csv_parser parser_ = {};
	const Dialect dialect_;
	bool is_complete_ = true;
	bool is_out_of_memory_ = false; /* no exception may pass through libcsv */
	std::vector<std::string> texts_;
	size_t count_ = 0;
};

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

void
RowParser::on_cell(void *cell, size_t size, void *data) noexcept
try
{
	auto &self = *static_cast<RowParser *>(data);

	self.texts_.resize(std::max(self.texts_.size(), self.count_ + 1));
	self.texts_[self.count_++].assign(static_cast<const char *>(cell), size);
}
catch (const std::bad_alloc &)
{
	static_cast<RowParser *>(data)->is_out_of_memory_ = true;
}

size_t
RowParser::parse(std::string_view text)
{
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

	count_ = is_complete_ ? 0 : count_;
	/* libcsv goes byte by byte, so it gets the row only from the first quoted cell on, or its end */
	for (size_t end = 0; is_complete_ && !dialect_.is_spaced && !line.starts_with('"') &&
						 std::min(end = line.find(dialect_.separator), line.size()) + 3 < line.size();
		 line.remove_prefix(end + 1))
		on_cell(const_cast<char *>(line.data()), end, this);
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

std::string
name_of(char separator)
{
	const auto *const usual = std::ranges::find(usual_separators, separator, &std::pair<const char *, char>::second);

	return usual != std::end(usual_separators) ? usual->first : std::string{'"', separator, '"'};
}

/* Excel takes the separator from a first line such as sep=; */
char
declared_separator(const Sample &sample)
{
	const std::string_view line = sample.text.substr(sample.text.starts_with('"') ? 1 : 0);
	const bool is_alone = line.size() > 4 && line.find_first_not_of("\",;\t|", 5) >= line.find_first_of("\r\n", 5);

	return is_alone && lower_case(line.substr(0, 4)) == "sep=" ? line[4] : '\0';
}

/* With its CR, LF or CRLF. */
std::string_view
first_line_of(std::string_view text, char line_end)
{
	const size_t usual = text.find(line_end);
	const size_t end = std::min({usual, text.substr(0, usual).find(line_end == '\n' ? '\r' : '\n'), text.size()});

	return text.substr(0, end + (text.substr(end).starts_with("\r\n") ? 2 : 1));
}

/* Mistakes are left to the reading of the table. */
std::vector<SampleRow>
rows_of(const Reading &reading, const Sample &sample, Dialect dialect)
{
	RowParser parser(dialect);
	std::vector<SampleRow> rows;
	std::int64_t line = 1;
	std::int64_t begun = 1;

	for (std::string_view rest = sample.text; !rest.empty() && rows.size() < most_sample_rows;)
	{
		const std::string_view text = first_line_of(rest, reading.in.line_end);

		rest.remove_prefix(text.size());
		line += text.find(reading.in.line_end) != std::string_view::npos;
		if (parser.feed(begun == 1 && declared_separator(sample) != 0 ? "\n" : without_mark(text)))
			add_sample_row(rows, std::exchange(begun, line),
						   parser.is_bad && !dialect.has_escapes ? Cells{text} : parser.cells);
	}
	return rows;
}

/* Those that give the most rows with equally many cells, and the longest run of them at the end. */
std::string
best_separators(const Reading &reading, const Sample &sample)
{
	std::pair<std::ptrdiff_t, std::ptrdiff_t> best_score = {1, 0};
	std::string best;

	if (const char given = reading.options.separator != 0 ? reading.options.separator : declared_separator(sample))
		return {given};
	for (const auto &[name, separator] : usual_separators)
	{
		const std::vector<SampleRow> rows =
			rows_of(reading, sample, {separator, reading.options.has_quotes, false, true});
		const size_t size = most_usual(rows, &SampleRow::size);
		const auto is_equal = [&](const SampleRow &row) { return size > 1 && row.size == size; };
		std::pair<std::ptrdiff_t, std::ptrdiff_t> score = {0, std::find_if_not(rows.rbegin(), rows.rend(), is_equal) -
																  rows.rbegin()};

		/* each line of a row counts, or a table inside a cell could win */
		for (const SampleRow &row : rows)
			for (size_t i = 0; is_equal(row) && i < size; i++)
				score.first += (i == 0) + std::ranges::count(row.cells[i], '\n');
		if (separator == '\t' && is_among(sample.extension, ".tsv .tab") && (size > 1 || best.empty()))
			return {separator};
		if (score >= best_score)
			best = (score == best_score ? best : "") + separator;
		best_score = std::max(score, best_score);
	}
	return best;
}

Dialect
dialect_of(const Reading &reading, const Sample &sample)
{
	const std::string best = best_separators(reading, sample);
	const bool is_copy = reading.options.kind == InputKind::copy;
	Dialect dialect = {best.empty() ? ',' : best[0], reading.options.has_quotes && !is_copy, is_copy};

	if (best.size() > 1)
		throw Error(reading.in.bytes.name + ": the columns can be separated in more than one way",
					fmt::format("Say --separator {} or --separator {}.", name_of(best[0]), name_of(best[1])));

	const std::vector<SampleRow> rows = rows_of(reading, sample, dialect);
	const std::vector<SampleRow> spaced =
		rows_of(reading, sample, {dialect.separator, dialect.has_quotes, is_copy, dialect.separator != ' '});
	const SampleRow *const names = find_header(reading, spaced);

	/* as in "id, name", and as psql aligns its columns */
	if (const auto row = std::ranges::find(rows, names != nullptr ? names->line : 0, &SampleRow::line);
		row != rows.end())
		dialect.is_spaced = dialect.separator != ' ' &&
							std::ranges::all_of(std::span(row->cells).first(row->width).subspan(row->width > 1),
												[](const std::string &cell) { return cell.starts_with(' '); });
	return dialect;
}

/* Two stray quotes make one cell of the rows between them. Prose has commas, so these need more evidence than tabs. */
bool
has_rows_in_a_cell(std::string_view text, char separator, size_t width)
{
	const bool is_numbered = has_digit(text.substr(0, 1));
	size_t lines = 0;

	/* a sentence has a space after its comma, and a writer that quotes neighboring cells means its quotes */
	if (width < 2 || text.find(std::string{'"', separator, '"'}) != text.npos ||
		(separator != '\t' && text.find(std::string{separator, ' '}) != text.npos))
		return false;
	for (std::string_view line; !(line = first_line_of(text, '\n')).empty(); text.remove_prefix(line.size()), lines++)
		if (std::ranges::count(line, separator) + size_t{1} != width || has_digit(line.substr(0, 1)) != is_numbered)
			return false;
	return !is_one_of(separator, ",; ") || (lines - 1) * (width - 1) >= 4;
}

/* Returns the text of the row, which stays at the beginning of the window; it is empty at the end. */
std::string_view
next_csv_row(Stream &in, RowParser &parser)
{
	for (size_t size = 0;;)
	{
		std::string_view line = first_line_of(in.window().substr(size), in.line_end);

		/* only new bytes are searched, or a long line would take quadratic time */
		for (bool is_whole = line.ends_with('\n') || line.ends_with('\r'); !is_whole;)
		{
			const size_t searched = in.window().size();

			is_whole = !in.more() || in.window().find_first_of("\r\n", searched) != std::string_view::npos;
			line = first_line_of(in.window().substr(size, is_whole ? std::string_view::npos : 0), in.line_end);
		}
		if ((line.empty() && size > 0) || size > longest_row)
			throw in.error_at(in.line(), "a cell in this row begins with a quote that is never closed",
							  std::string("Is the file complete? ") + quote_hint);
		if (parser.feed(size == 0 ? without_mark(line) : line))
			return in.window().substr(0, size + line.size());
		size += line.size();
	}
}

} // namespace

bool
looks_like_csv(const Reading &reading, const Sample &sample)
{
	const ReadOptions &options = reading.options;

	if (options.kind != InputKind::unknown || options.header_line || is_among(sample.extension, ".csv .tsv .tab") ||
		declared_separator(sample) != 0)
		return true;

	const std::string best = best_separators(reading, sample);
	const std::vector<SampleRow> rows = rows_of(reading, sample, {best.empty() ? ',' : best[0], options.has_quotes});

	if (rows.empty())
		return false;

	const SampleRows table = without_titles(rows);
	const std::vector<std::string> &first = table[0].cells;
	const bool is_regular = !best.empty() && rows.size() - table.size() <= 10 &&
							5 * std::ranges::count(table, first.size(), &SampleRow::size) >= 4 * std::ssize(table);
	const bool is_plain = std::ranges::all_of(first, [](auto &cell) { return is_blank(cell) || is_plain_name(cell); });
	const bool has_names = table.size() > 1 && begins_with_names(table, options);

	/* a sentence has a space after its comma */
	if (is_regular && is_plain &&
		(has_names || (table.size() > 1 && sample.extension != ".log" && !first.back().starts_with(' '))))
		return true;
	/* a pipe has no name to go by, so even rows are reason enough to ask */
	if ((is_regular && sample.extension != ".log" &&
		 (has_names || best[0] == '\t' || reading.in.bytes.name == "standard input")) ||
		(is_plain && has_names) || std::ranges::count(sample.lines, null_cell) > 0 ||
		sample.lines.back().ends_with(" rows)"))
		throw reading.in.error_at(
			table[0].line, "is this the header of a table, or a line of text: " + listed(first, 5) + "?",
			"Say --input csv to send each row as a JSON object, --input copy if it comes from COPY, or "
			"--input lines to send each line as bytes.");
	return false;
}

void
read_csv(Reading &reading, const Sample &sample)
{
	Stream &in = reading.in;
	const Dialect dialect = dialect_of(reading, sample);
	RowParser parser(dialect);
	TableReader table(reading, rows_of(reading, sample, dialect), false);
	const std::int64_t first = std::max<std::int64_t>(table.header_line, declared_separator(sample) != 0 ? 2 : 1);
	bool awaits_header = table.header_line > 0;

	reading.kind = "a table with the separator " + name_of(dialect.separator);
	while (in.line() < first && in.next_line())
		;
	for (std::string_view text; !(text = next_csv_row(in, parser)).empty(); in.consume(text.size()))
	{
		const std::int64_t line = in.line();
		const std::int64_t last_line = in.line(text.size() - 1 - text.ends_with("\r\n"));
		const bool is_header = std::exchange(awaits_header, false);
		const auto refuse = [&](const Error &error) {
			/* without its header or the end of a row, nothing that follows can be trusted */
			if (is_header || (parser.is_bad && last_line > line))
				throw Error(error);
			reading.refuse(error);
		};

		if (!is_text(text))
			refuse(in.not_text(line, text));
		else if (parser.is_bad && dialect.has_escapes)
			refuse(in.error_at(line, "the row has a backslash sequence that COPY does not write",
							   "Say --input tsv if backslashes are ordinary characters."));
		else if (parser.is_bad)
			refuse(in.error_at(line, "text follows a closing quote in this row", quote_hint));
		else if (last_line > line && !reading.options.accepted.contains("multiline-cells") &&
				 has_rows_in_a_cell(text, dialect.separator, table.header.size()))
			throw in.error_at(
				line, fmt::format("does a quoted cell go on to line {}, or is each of these lines a row?", last_line),
				"Say --accept multiline-cells if it is one cell, or --no-quotes if quotes mean nothing in this file.");
		else if (dialect.separator == '\t' && reading.options.separator == 0 &&
				 std::ranges::count(parser.cells, null_cell) > 0)
			throw in.error_at(line, "does \\N mean null?",
							  "Say --input copy if this is the text format of COPY, or --input tsv if it is text.");
		else if (!is_header)
			table.add(line, last_line, parser.cells);
	}
	table.finish();
}

} // namespace queen::cli
