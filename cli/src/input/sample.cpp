/*
 * sample.cpp: the beginning of the input. See sample.h.
 */
#include "input/sample.h"

#include <algorithm>

#include "input/encoding.h"
#include "input/words.h"
#include "input/workbook/workbook_file.h"

namespace queen::cli
{

namespace
{

using namespace std::string_view_literals;

struct Foreign
{
	size_t at;
	std::string_view magic;
	const char *what;
	const char *hint;
};

constexpr const char *export_as_text = "Export its rows as CSV or JSON.";

constexpr Foreign foreign_formats[] = {
	{257, "ustar\0"sv, "a tar archive", "Unpack it."},
	{257, "ustar  \0"sv, "a tar archive", "Unpack it."},
	{0, "7z\xbc\xaf", "a 7-Zip archive", "Unpack it."},
	{0, "Rar!\x1a\x07", "a RAR archive", "Unpack it."},
	{0, "\x04\x22\x4d\x18", "packed with lz4", "Unpack it, as with \"lz4 -dc\"."},
	{0, "{\\rtf1", "rich text (RTF)", "Save it as plain text."},
	{0, "Obj\x01", "an Avro file", export_as_text},
	{0, "PAR1\x15", "a Parquet file", export_as_text},
	{0, "SQLite format 3\0"sv, "an SQLite database", export_as_text},
	{0, "version https://git-lfs.", "a pointer of Git LFS", "Fetch the file itself with \"git lfs pull\"."},
	{0, "PGCOPY\n\xff", "in the binary format of COPY", export_as_text},
	{0, "%PDF-", "a PDF file", "Say --input bytes to send it as one message."},
};

std::string
extension_of(const std::string &path)
{
	std::string name = in_lower_case(path.substr(path.rfind('/') + 1));

	for (const std::string_view packed : {".gz", ".bz2", ".xz", ".zst"})
		if (name.ends_with(packed))
			name.erase(name.size() - packed.size());
	return name.substr(std::min(name.rfind('.'), name.size()));
}

/* One line is enough, unless it may be the names of columns. */
bool
is_enough_in_a_hurry(std::string_view text, const ReadOptions &options)
{
	const std::string_view lines = trimmed(text.substr(0, text.find_last_of("\r\n") + 1));

	if (lines.empty() || lines.find_first_of("\r\n") != std::string_view::npos)
		return !lines.empty();
	if (options.kind == InputKind::csv || options.kind == InputKind::copy)
		return options.header_line == 0;
	return options.kind != InputKind::unknown || is_one_of(lines[0], "{[") ||
		   lines.find_first_of(",;\t|") == std::string_view::npos;
}

/* Returns true if that is all the input. */
bool
fill(Stream &in, const ReadOptions &options)
{
	std::optional<Moment> deadline;

	while (in.window().size() < sample_size || trimmed(in.window()).empty())
	{
		if (options.is_in_a_hurry && !deadline && is_enough_in_a_hurry(in.window(), options))
			deadline = Moment::clock::now() + hurried_patience;
		if (deadline && (!in.bytes.is_ready_by(*deadline) || (in.bytes.size < 0 && Moment::clock::now() > *deadline)))
			break;
		if (!in.more())
			return true;
	}
	return false;
}

/* Old Macs end lines with CR, and may have LF in cells. */
char
line_end_of(std::string_view text)
{
	size_t feeds = 0;
	size_t returns = 0;
	bool is_quoted = false;

	for (const char byte : text)
	{
		is_quoted ^= byte == '"';
		feeds += !is_quoted && byte == '\n';
		returns += !is_quoted && byte == '\r';
	}
	if (text.find('\n') == std::string_view::npos)
		return text.find('\r') == std::string_view::npos ? '\n' : '\r';
	/* a log with progress bars has both; a table from a Mac has LF only between quotes */
	return feeds == 0 && returns > 0 ? '\r' : '\n';
}

} // namespace

Sample
take_sample(Stream &in, const ReadOptions &options)
{
	fill(in, options);
	if (may_be_workbook(in.window()))
		return {.is_workbook = true};
	for (const Foreign &foreign : foreign_formats)
		if (in.window().size() > foreign.at && in.window().substr(foreign.at).starts_with(foreign.magic))
			throw Error(in.bytes.name + " is " + foreign.what, foreign.hint);

	const bool is_encoding_known = choose_encoding(in, options.encoding);
	const bool is_all = fill(in, options);
	const size_t blank = std::min(in.window().find_first_not_of(white_space), in.window().size());
	Sample sample = {in.window().substr(0, blank + sample_size), {}, extension_of(in.bytes.name), is_encoding_known};

	in.line_end = line_end_of(sample.text);
	if (const size_t last = sample.text.rfind(in.line_end);
		!is_all && last != std::string_view::npos && !trimmed(sample.text.substr(0, last)).empty())
		sample.text = sample.text.substr(0, last + 1);
	for (std::string_view rest = sample.text; !rest.empty();)
	{
		const std::string_view line = rest.substr(0, rest.find(in.line_end));

		if (const size_t last = line.find_last_not_of(white_space); last != std::string_view::npos)
			sample.lines.push_back(line.substr(0, last + 1));
		rest.remove_prefix(std::min(line.size() + 1, rest.size()));
	}
	return sample;
}

} // namespace queen::cli
