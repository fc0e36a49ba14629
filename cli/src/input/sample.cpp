/*
 * sample.cpp: the beginning of the input, and the formats that it shows to be unreadable. See messages.h.
 */
#include <algorithm>
#include <filesystem>

#include "base/text.h"
#include "input/messages.h"
#include "input/words.h"

namespace queen::cli
{

namespace
{

constexpr size_t sample_size = 1 << 18;
constexpr const char *export_as_text =
	"Export its rows as CSV or JSON, or say --input bytes to send it as one message.";

constexpr std::tuple<size_t, std::string_view, const char *, const char *> foreign_formats[] = {
	{257, {"ustar\0", 6}, "a tar archive", "Unpack it."},
	{257, {"ustar  \0", 8}, "a tar archive", "Unpack it."},
	{0, "\x04\x22\x4d\x18", "packed with lz4", "Unpack it, as with \"lz4 -dc\"."},
	{0, "\xd0\xcf\x11\xe0", "an old Excel workbook (xls), or an encrypted one", "Save it as xlsx without a password."},
	{0, "{\\rtf1", "rich text (RTF)", "Save it as plain text."},
	{0, "Obj\x01", "an Avro file", export_as_text},
	{0, "PAR1\x15", "a Parquet file", export_as_text},
	{0, "PGCOPY\n\xff", "in the binary format of COPY", export_as_text},
	{0, "%PDF-", "a PDF file", export_as_text},
	{0, "version https://git-lfs.", "a pointer of Git LFS", "Fetch the file itself with \"git lfs pull\"."},
};

/* One line is enough, unless it may be the names of columns. */
bool
is_enough_in_a_hurry(std::string_view text, const ReadOptions &options)
{
	const std::string_view lines = without_blanks(text.substr(0, text.find_last_of("\r\n") + 1));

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

	while (in.window().size() < sample_size || without_blanks(in.window()).empty())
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

} // namespace

Sample
take_sample(Stream &in, const ReadOptions &options)
{
	fill(in, options);
	for (const auto &[at, magic, what, hint] : foreign_formats)
		if (in.window().size() > at && in.window().substr(at).starts_with(magic))
			throw Error(in.bytes.name + " is " + what, hint);
	in.decode(options.encoding);

	const bool is_all = fill(in, options);
	const size_t blank = std::min(in.window().find_first_not_of(white_space), in.window().size());
	const std::filesystem::path name = lower_case(in.bytes.name);
	Sample sample = {in.window().substr(0, blank + sample_size),
					 {},
					 (is_among(name.extension().string(), ".gz .bz2 .xz .zst") ? name.stem() : name).extension()};
	bool is_quoted = false;
	const auto is_feed = [&](char byte) { return !(is_quoted ^= byte == '"') && byte == '\n'; };

	/* old Macs end lines with CR, and have LF only between quotes */
	if (std::ranges::none_of(sample.text, is_feed) && sample.text.find('\r') < sample.text.find("\r\n"))
		in.line_end = '\r';
	if (const size_t last = sample.text.rfind(in.line_end); !is_all && last != std::string_view::npos && last > blank)
		sample.text = sample.text.substr(0, last + 1);
	for (size_t at = 0, end = 0; end != std::string_view::npos; at = end + 1)
		if (const auto line = sample.text.substr(at, (end = sample.text.find(in.line_end, at)) - at); !is_blank(line))
			sample.lines.push_back(line.substr(0, line.find_last_not_of(white_space) + 1));
	return sample;
}

} // namespace queen::cli
