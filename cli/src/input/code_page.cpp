/*
 * code_page.cpp: recognizing a code page. See code_page.h.
 *
 * uchardet tells scripts apart well. But it always has an answer, and does not know the Latin code pages of Macs and DOS.
 * So in Latin text, each character must also make sense where it stands.
 */
#include "input/code_page.h"

#include <iconv.h>
#include <uchardet/uchardet.h>

#include <algorithm>
#include <bitset>
#include <set>

#include "input/json_value.h"
#include "input/words.h"

namespace queen::cli
{

namespace
{

constexpr const char *western = "windows-1252";
constexpr const char *central = "windows-1250";

/* uchardet names the smallest encoding that fits what it has seen, but the rest of a file may need a larger one. */
constexpr std::pair<std::string_view, const char *> supersets[] = {
	{"iso-8859-1", western}, {"iso-8859-15", western}, {"ascii", western},	   {"utf-8", western},
	{"", western},			 {"koi8-r", "koi8-u"},	   {"shift_jis", "cp932"}, {"euc-kr", "uhc"}};

constexpr std::string_view other_scripts[] = {"windows-1251", "koi8-u",		  "ibm866", "windows-1253",
											  "windows-1255", "windows-1256", "cp932",	"euc-jp",
											  "gb18030",	  "big5",		  "uhc"};

/* Lower-case letters that seldom stand for others in the Latin code pages: á â ä ç é ë í ó ô ö ú ü */
constexpr std::string_view common_letters = "\xe1\xe2\xe4\xe7\xe9\xeb\xed\xf3\xf4\xf6\xfa\xfc";

bool
is_high(char byte)
{
	return (byte & 0x80) != 0;
}

bool
is_latin_letter(unsigned char byte)
{
	return byte >= 0xc0 ? (byte | 0x20) != 0xf7 : (byte | 0x20) >= 'a' && (byte | 0x20) <= 'z';
}

bool
is_small_letter(unsigned char byte)
{
	return is_latin_letter(byte) && (byte & 0x20) != 0;
}

/* As in it’s, l’eau and O’Neill. On a Mac, the same byte is the í of María. */
bool
is_apostrophe(std::string_view before, std::string_view after)
{
	static const std::set<std::string_view> endings = {"s", "t", "d", "m", "ll", "re", "ve", "S"};
	const std::string_view stem(std::find_if_not(before.rbegin(), before.rend(), is_latin_letter).base(), before.end());
	const std::string_view ending(after.begin(), std::find_if_not(after.begin(), after.end(), is_latin_letter));

	if (ending.empty())
		return stem.empty() || stem.ends_with('s') || before.find('\x91') != std::string_view::npos;
	return endings.contains(ending) || stem.ends_with("qu") || stem.ends_with("ll") ||
		   (stem.size() == 1 && (is_small_letter(stem[0]) || is_one_of(stem[0], "CLO") || !is_small_letter(ending[0])));
}

/* Unless the language is known to be western, è may as well be the č of windows-1250. */
bool
is_plausible_western(std::string_view line, size_t at, bool is_known_language)
{
	const std::string_view before = line.substr(0, at).substr(at - std::min<size_t>(at, 1000));
	const std::string_view after = line.substr(at + 1, 1000);
	const unsigned char byte = line[at];
	const unsigned char previous = before.empty() ? ' ' : before.back();
	const unsigned char next = after.empty() ? ' ' : after[0];
	const bool follows_letter = is_latin_letter(previous);
	const bool precedes_letter = is_latin_letter(next);

	if (byte == 0xdf) /* ß */
		return follows_letter;
	if (is_latin_letter(byte))
	{
		/* ð, ý and þ are more often the ğ, ı and ş of Turkish */
		if ((!is_small_letter(byte) && is_small_letter(previous)) || is_one_of(byte | 0x20, "\xf0\xfd\xfe"))
			return false;
		/* ç before a consonant is the ē of Latvian, and á in "Straáe" the ß of DOS */
		if (!is_known_language &&
			((byte == 0xe7 && !is_one_of(next, "aeiou")) || (byte == 0xe1 && is_one_of(previous, "ao"))))
			return false;
		return is_known_language || (is_one_of(byte | 0x20, common_letters) &&
									 ((follows_letter && previous < 0x80) || (precedes_letter && next < 0x80)));
	}
	if (byte == 0x92 || byte == 0xb4) /* ’ ´ */
		return is_apostrophe(before, after);
	if (byte == 0x9c) /* œ */
		return is_one_of(next, "ui");
	if (is_one_of(byte, "\x84\x91\x93")) /* „ ‘ “ */
		return (!follows_letter && after.find_first_of("\x92\x93\x94") != std::string_view::npos) ||
			   (!precedes_letter && before.find('\x84') != std::string_view::npos);
	if (byte == 0x94) /* ” */
		return !precedes_letter && (!follows_letter || before.find_first_of("\x84\x93") != std::string_view::npos);
	if (byte == 0xb0) /* ° */
		return previous < 0x80 && next < 0x80 && !is_small_letter(next);
	if (is_one_of(byte, "\x99\xae\xb2")) /* ™ ® ² */
		return !precedes_letter && previous < 0x80;
	if (is_known_language)
		return is_one_of(byte, "\x85\x96\x97\xa0\xaa\xb7\xba") ||
			   (is_one_of(byte, "\xa1\xab\xb5\xbf") && !follows_letter) ||
			   (is_one_of(byte, "\xb3\xbb") && !precedes_letter) ||
			   (!follows_letter && !precedes_letter && byte != 0xa4);
	/* € • – — £ § © ± · × and the no-break space */
	return is_one_of(byte, "\x80\x95\x96\x97\xa3\xa7\xa9\xb1\xb7\xd7\xa0") && !follows_letter && !precedes_letter;
}

/* The different lines that are not ASCII. The others would only dilute the statistics. */
std::set<std::string_view>
telling_lines(std::string_view text)
{
	std::set<std::string_view> lines;

	for (text = text.substr(0, 1 << 18); !text.empty();)
	{
		const std::string_view line = text.substr(0, text.find_first_of("\r\n"));

		/* the last one may end in the middle of a character */
		if (!is_ascii(line) && (line.size() < text.size() || lines.empty()))
			lines.insert(line);
		text.remove_prefix(std::min(line.size() + 1, text.size()));
	}
	return lines;
}

std::string
detect_encoding(const std::set<std::string_view> &lines)
{
	const std::unique_ptr<uchardet, void (*)(uchardet_t)> detector(uchardet_new(), uchardet_delete);
	std::string text;

	for (const std::string_view line : lines)
		text.append(line) += '\n';
	uchardet_handle_data(detector.get(), text.data(), text.size());
	uchardet_data_end(detector.get());
	return in_lower_case(uchardet_get_charset(detector.get()));
}

std::string
superset_of(const std::string &encoding)
{
	for (const auto &[subset, superset] : supersets)
		if (encoding == subset)
			return superset;
	return encoding;
}

} // namespace

CodePage::CodePage(std::string encoding) : name(std::move(encoding))
{
	if (iconv_t converter = iconv_open("UTF-8", name.c_str()); reinterpret_cast<std::intptr_t>(converter) != -1)
		converter_.reset(converter, iconv_close);
}

std::optional<CodePage>
CodePage::recognize(std::string_view text)
{
	const std::set<std::string_view> lines = telling_lines(text);
	const std::string detected = detect_encoding(lines);
	CodePage page(superset_of(detected));
	std::bitset<128> seen;
	size_t high = 0;
	size_t in_runs = 0;
	size_t accented = 0;
	const auto reads = [&](std::string_view line) { return page.fits(line) && page.convert(line); };

	for (const std::string_view line : lines)
		for (size_t at = 0; at < line.size(); at++)
			if (is_high(line[at]))
			{
				seen.set(line[at] & 0x7f);
				high++;
				in_runs += at > 0 && is_high(line[at - 1]);
				accented += is_latin_letter(line[at]);
			}

	const bool is_latin = 4 * in_runs <= high || high < 8;
	bool has_evidence =
		!is_latin && high >= 100 && seen.count() >= 20 && std::ranges::count(other_scripts, page.name) > 0;

	if (page.name == western)
		has_evidence = is_latin && accented >= 20 && !detected.empty();
	else if (page.name == central)
		has_evidence = is_latin && high >= 100 && 3 * accented >= high && seen.count() >= 10;
	if (has_evidence && std::ranges::all_of(lines, reads))
		return page;
	page = CodePage(western);
	page.is_known_language_ = false;
	if (is_latin && std::ranges::all_of(lines, reads))
		return page;
	return std::nullopt;
}

std::optional<std::string>
CodePage::convert(std::string_view text) const
{
	std::string converted(3 * text.size(), 0);
	char *in = const_cast<char *>(text.data());
	char *out = converted.data();
	size_t left = text.size();
	size_t room = converted.size();

	if (!converter_)
		return std::nullopt;
	iconv(converter_.get(), &in, &left, &out, &room);
	iconv(converter_.get(), nullptr, nullptr, &out, &room);
	if (left > 0)
		return std::nullopt;
	converted.resize(converted.size() - room);
	return converted;
}

bool
CodePage::fits(std::string_view line) const
{
	/* files were joined; but a few characters of another script can be valid UTF-8 by chance */
	if (is_utf8(line) && (name == western || name == central || std::ranges::count_if(line, is_high) > 12))
		return false;
	if (name == western)
		for (size_t at = 0; at < line.size(); at++)
			if (is_high(line[at]) && !is_plausible_western(line, at, is_known_language_))
				return false;
	return true;
}

std::string
likely_encoding(std::string_view text)
{
	return superset_of(detect_encoding(telling_lines(text)));
}

} // namespace queen::cli
