/*
 * encoding.cpp: the encoding of a file. See encoding.h.
 */
#include "input/encoding.h"

#include <fmt/format.h>

#include <algorithm>

#include "base/text.h"
#include "input/code_page.h"
#include "input/words.h"

namespace queen::cli
{

namespace
{

using namespace std::string_view_literals;

/* That of UTF-32LE begins like that of UTF-16LE. */
constexpr std::pair<std::string_view, const char *> marks[] = {
	{"\xff\xfe\0\0"sv, "UTF-32LE"}, {"\0\0\xfe\xff"sv, "UTF-32BE"}, {"\xff\xfe", "UTF-16LE"},
	{"\xfe\xff", "UTF-16BE"},		{byte_order_mark, nullptr},
};

/* Separators, digits and line ends have a zero byte, always on the same side. Other text has none. */
const char *
utf16_without_mark(std::string_view start)
{
	size_t zeros[2] = {};

	start = start.substr(0, 1024);
	for (size_t i = 0; i + 1 < start.size(); i += 2)
		if ((start[i] == 0) != (start[i + 1] == 0))
			zeros[start[i] == 0 ? 0 : 1]++;
	if (std::max(zeros[0], zeros[1]) < std::max({size_t{2}, start.size() / 16, 8 * std::min(zeros[0], zeros[1])}))
		return nullptr;
	return zeros[1] > zeros[0] ? "UTF-16LE" : "UTF-16BE";
}

/* Python, Java and iconv differ in their hyphens: utf-16-le, UTF-16LE, latin_1, Shift_JIS. */
bool
convert_from_named(Stream &in, const std::string &name)
{
	std::string hyphens = in_lower_case(name);

	std::replace(hyphens.begin(), hyphens.end(), '_', '-');

	std::string bare = hyphens;

	std::erase(bare, '-');
	if (bare == "utf8" || bare == "utf8sig")
		return true;
	/* iconv would take //IGNORE as leave to drop characters */
	if (bare.empty() || bare.find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789.:") != std::string::npos)
		return false;
	return in.convert_from(name) || in.convert_from(hyphens) ||
		   in.convert_from(bare == "macroman" ? "macintosh" : bare);
}

/* How a piece of text reads in the encodings that it is most likely to have. */
std::string
readings_of(std::string_view text, const std::string &likely)
{
	std::vector<std::string> readings;
	std::string hint;

	for (const char *encoding : {"windows-1252", "windows-1250", "macintosh", "cp850", likely.c_str()})
	{
		const CodePage page(encoding);
		std::optional<std::string> reading = page.convert(text);

		/* the piece may end in the middle of a character */
		if (!reading && text.size() > 20)
			reading = page.convert(text.substr(0, text.size() - 1));
		if (!reading || std::ranges::count(readings, *reading) > 0)
			continue;
		readings.push_back(*reading);
		hint += fmt::format("\n  --encoding {:<13} {}", encoding, *reading);
	}
	return hint;
}

} // namespace

bool
choose_encoding(Stream &in, const std::string &wanted)
{
	for (const auto &[mark, encoding] : marks)
	{
		if (!in.window().starts_with(mark))
			continue;
		in.consume(mark.size());
		if (encoding != nullptr && !in.convert_from(encoding))
			throw Error(std::string("iconv cannot convert from ") + encoding);
		return true;
	}
	if (wanted.empty())
	{
		const char *const encoding = utf16_without_mark(in.window());

		return encoding != nullptr && in.convert_from(encoding);
	}
	if (!convert_from_named(in, wanted))
		throw UsageError("--encoding " + wanted + " is not known",
						 "There are, for example, windows-1252 (Excel in western Europe and America), windows-1251, "
						 "iso-8859-15, macintosh and shift_jis. \"iconv -l\" lists all.");
	return true;
}

Error
not_utf8(const Stream &in, std::int64_t line, std::string_view text)
{
	size_t at = 0;

	for (std::string_view rest = text; !rest.empty() && take_character(rest) != invalid_character;)
		at = text.size() - rest.size();

	const size_t from = std::max(text.find_last_of("\r\n", at) + 1, at - std::min<size_t>(at, 20));
	const std::string_view piece =
		text.substr(0, text.find_first_of(std::string_view("\r\n\0", 3), at)).substr(from, 50);

	return in.error_at(line + std::count(text.begin(), text.begin() + at, in.line_end),
					   fmt::format("the byte 0x{:02X} is not UTF-8", static_cast<unsigned char>(text.at(at))),
					   "Name the encoding in which this reads correctly, or another that \"iconv -l\" lists:" +
						   readings_of(piece, likely_encoding(in.window().substr(0, 2048))));
}

} // namespace queen::cli
