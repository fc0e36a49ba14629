/*
 * search.cpp: from the words that people search for to a jsonpath. See search.h.
 */
#include "queries/search.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <clocale>
#include <cwctype>
#include <vector>

#include "base/error.h"
#include "base/text.h"
#include "base/json_parts.h"

namespace queen::cli::queries
{

namespace
{

constexpr const char *empty_search = "the text to search for is empty";

/* The letters of scripts that put spaces between words. [[:alnum:]] would depend on the locale, and include others. */
constexpr std::pair<unsigned, unsigned> letters[] = {{0xc0, 0x5ff},	  {0x620, 0x6d3},	{0x6d5, 0x963},
													 {0x966, 0xdff},  {0x10a0, 0x135f}, {0x1e00, 0x1fff},
													 {0xac00, 0xd7a3}};

constexpr const char *active_job_path = "$ ? (exists(@.job_class) && exists(@.arguments))";

constexpr const char *month_names = "(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)";

struct Term
{
	std::string text;
	bool is_exact = false;
	bool open_start = false;
	bool open_end = false;
};

std::vector<Term>
terms_of(std::string_view text)
{
	std::vector<Term> terms;

	while (!(text = without_blanks(text)).empty())
	{
		Term &term = terms.emplace_back();

		term.is_exact = take_prefix(text, '=');
		term.open_start = !term.is_exact && take_prefix(text, '*');

		const bool is_quoted = take_prefix(text, '"');

		term.text = text.substr(0, text.find_first_of(is_quoted ? "\"" : " \t\r\n"));
		if (!is_quoted && !term.is_exact && term.text.ends_with('*'))
			term.text.pop_back();
		text.remove_prefix(std::min(term.text.size() + is_quoted, text.size()));
		term.open_end = !term.is_exact && take_prefix(text, '*');
		/* what an unset variable leaves of "$word*" */
		if (term.text.empty())
			throw UsageError(empty_search, "To search for * or = itself, put it in double quotes.");
	}
	return terms;
}

bool
is_digits(std::string_view text)
{
	return !text.empty() && text.find_first_not_of("0123456789") == std::string_view::npos;
}

bool
is_hex(std::string_view text)
{
	return text.find_first_not_of("0123456789abcdefABCDEF") == std::string_view::npos;
}

/* As JSON writes one, without an exponent. */
bool
is_number(std::string_view word)
{
	take_prefix(word, '-');

	const std::string_view whole = word.substr(0, word.find('.'));

	return is_digits(whole) && (whole[0] != '0' || whole.size() == 1) &&
		   (whole == word || is_digits(word.substr(whole.size() + 1)));
}

bool
is_word_character(char32_t character)
{
	return character < 0x80 ? std::isalnum(static_cast<int>(character)) != 0
							: std::ranges::any_of(letters, [&](const auto &range) {
								  return character >= range.first && character <= range.second;
							  });
}

/* The server takes an escape as a code in its own encoding. Where the letters are not known, all but ASCII counts. */
std::string
word_class_in(std::string_view encoding)
{
	std::string ranges;

	if (encoding == "EUC_JP")
		return R"([0-9a-z\ua6a1-\ua7fe\U008fa6a1-\U008fabfe])";
	if (encoding != "UTF8")
		return R"(([0-9a-z]|[^\x01-\x7f]))";
	for (const auto &[first, last] : letters)
		ranges += fmt::format(R"(\u{:04x}-\u{:04x})", first, last);
	return "[0-9a-z" + ranges + "]";
}

/* In UTF-8. Empty for ASCII, and if the encoding may lack the letter. */
std::string
in_other_case(char32_t letter, std::string_view encoding)
{
	static const locale_t utf8 = newlocale(LC_CTYPE_MASK, "C.UTF-8", nullptr);
	const bool is_common = (letter >= 0xc0 && letter <= 0xfe) || (letter >= 0x410 && letter <= 0x44f);

	if (utf8 == nullptr || !(encoding == "UTF8" || encoding == "SQL_ASCII" ||
							 (is_common && (letter > 0xff || encoding.starts_with("LATIN") || encoding == "WIN1252"))))
		return "";

	const wint_t other = iswupper_l(letter, utf8) != 0 ? towlower_l(letter, utf8) : towupper_l(letter, utf8);
	const auto byte = [&](unsigned mark, int shift) { return static_cast<char>(mark | ((other >> shift) & 0x3f)); };

	if (other == letter || other < 0x80 || other > 0xffff)
		return "";
	return other < 0x800 ? std::string{byte(0xc0, 6), byte(0x80, 0)}
						 : std::string{byte(0xe0, 12), byte(0x80, 6), byte(0x80, 0)};
}

/* The text as a regular expression. In the C locale, the flag "i" covers only ASCII. */
std::string
pattern_of(std::string_view text, std::string_view encoding)
{
	std::string pattern;

	while (!text.empty())
	{
		const std::string_view before = text;
		const std::string other = in_other_case(take_character(text), encoding);
		const std::string bytes(before.begin(), text.begin());

		if (bytes.find_first_of(R"(\^$.|?*+()[]{})") != std::string::npos)
			pattern += '\\';
		pattern += other.empty() ? bytes : fmt::format("(?:{}|{})", bytes, other);
	}
	return pattern;
}

/* Regular expressions for what, next to a word, makes it a part of something else. */
struct Neighbours
{
	std::vector<std::string> before;
	std::vector<std::string> after;

	void
	add(std::string one_before, std::string one_after)
	{
		before.push_back(std::move(one_before));
		after.push_back(std::move(one_after));
	}
};

void
add_neighbours_of_number(Neighbours &found, std::string_view number)
{
	const bool is_year = number.size() == 4 && (number.starts_with("19") || number.starts_with("20"));
	const bool may_be_month = number.size() == 1 || number <= "12";

	/* a sign, a fraction, thousands, a version or an IP address */
	found.add(R"(\d[.,']|(^|[\s(=:,;$\[])[-.]|\u2212)", R"([.,']\d)");
	if (!is_digits(number) || (number.size() > 2 && !is_year))
		return;
	/* a date or a time, unlike "shop1:42", "/users/7/42" and "INV-2026-42" */
	found.add(fmt::format(R"(\m{}[ -](\d+,? )?)", month_names), fmt::format(R"([ -]{}\M)", month_names));
	found.add(R"(\d\+|(^|[^0-9a-z]|\dt)\d+:)", R"(:\d)");
	found.add(R"((^|[^0-9a-z/])(\d+/)+|/(19|20)\d\d/(\d\d/)?)", is_year ? R"(/\d)" : R"((?<!/\d\d?)/\d)");
	found.add(is_year || may_be_month ? R"(\d-)" : R"((^|[^-0-9a-z])\d+-|\m\d{1,3}-)", R"(-\d)");
}

Neighbours
neighbours_of(std::string_view word, const std::string &word_class)
{
	std::string_view rest = word;
	const char32_t first = take_character(rest);
	char32_t last = first;
	const bool is_date = word.size() == 10 && is_digits(word.substr(0, 4)) && word[4] == '-' && word[7] == '-';
	const bool is_numeric = is_digits(word) || is_number(word);
	std::string joint;
	Neighbours found;

	while (!rest.empty())
		last = take_character(rest);
	/* what makes it a part of another mail address or name */
	if (word.find('.', word.find('@')) != std::string_view::npos)
		joint = R"([-+._'\u2019]?)";
	else if (!is_numeric && !is_date && !is_short_id(word))
		joint = word.find_first_of("-_") != std::string_view::npos ? "[-_]?" : "-?";
	if (is_word_character(first) || is_numeric)
		found.before.push_back(word_class + joint);
	if (is_word_character(last))
		found.after.push_back((is_date ? R"((?!t\d\d))" : joint) + word_class);
	if (is_numeric)
		add_neighbours_of_number(found, word);
	else if (last >= '0' && last <= '9' && word.find(':') == std::string_view::npos)
		found.after.emplace_back(R"(\.\d)");
	/* a uuid, unless the word can only be a piece of one */
	if ((word.size() == 4 && is_hex(word)) || (is_digits(word) && (word.size() == 8 || word.size() == 12)))
		found.add("(-[0-9a-f]{4}){3}-", "(-[0-9a-f]{4}){0,3}-[0-9a-f]{12}");
	return found;
}

std::string
like(std::string_view pattern)
{
	std::string test = "@ like_regex ";

	append_json_string(test, pattern);
	return test + " flag \"i\"";
}

/* A condition on the string @. */
std::string
string_test(const Term &term, std::string_view encoding)
{
	const Neighbours neighbours = neighbours_of(term.text, word_class_in(encoding));
	std::string pattern = pattern_of(term.text, encoding);

	if (term.is_exact)
		return like("^" + pattern + "$");
	if (!term.open_start && !neighbours.before.empty())
		pattern = fmt::format("(?<!{}){}", fmt::join(neighbours.before, "|"), pattern);
	if (!term.open_end && !neighbours.after.empty())
		pattern += fmt::format("(?!{})", fmt::join(neighbours.after, "|"));
	/* in base64 and in uuids, any short word occurs by chance */
	if (term.text.size() < short_id_digits && !(term.open_start && term.open_end))
		return fmt::format("{} && !({})", like(pattern),
						   like(R"(^(data:[^,]*,)?[0-9a-z+/\r\n]{120}|^\w{8}(-\w{4}){3}-\w{12}$)"));
	return like(pattern);
}

/* Paths to all values but those of an envelope: of Active Job, of Celery or Django, or of a codec. */
std::vector<std::string>
searched_values(bool with_type)
{
	const std::string active_job = active_job_path;
	const std::string is_envelope =
		fmt::format(R"(exists({}) && !(@.key like_regex "^(job_id{})$") || exists($ ? (exists(@.queen_codec))) || )"
					R"(exists($ ? (exists(@.task) && (exists(@.args) || exists(@.kwargs)))) && @.key like_regex )"
					R"("^(canvas|body|priority|run_after|key_order|retries|eta|expires|utc|timelimit|group_index|)"
					R"(callbacks|errbacks|chord{})$")",
					active_job, with_type ? "|job_class" : "", with_type ? "" : "|task");

	return {R"($ ? (@.type() != "object").**)", "$.keyvalue() ? (!(" + is_envelope + ")).value.**",
			/* Active Job repeats the names of keys as values, under keys that .** cannot leave out */
			active_job + ".arguments.**{0 to 1}",
			active_job + R"(.arguments.** ? (@.type() == "array")[*] ? (@.type() == "array")[*])",
			active_job + R"(.arguments.** ? (@.type() == "object").keyvalue() ? (@.value.type() != "object" && )"
						 R"re(!(@.key like_regex "^_aj_(?!globalid)")).value.**{0 to 1})re"};
}

std::string
predicate_for(const Term &term, std::string_view encoding)
{
	const bool is_numeric = is_number(term.text) || is_digits(term.text);
	const bool is_value = is_number(term.text) || term.text == "true" || term.text == "false";
	const std::string equal = is_value ? "@ == " + term.text + " || " : "";
	const std::string in_string = string_test(term, encoding);
	/* most messages fail this test, which is much cheaper than the exact one */
	std::string predicate = fmt::format("exists($.** ? ({}{}))", equal, like(pattern_of(term.text, encoding)));

	if (!(term.open_start && term.open_end) && (term.is_exact || !is_uuid(term.text)))
	{
		std::vector<std::string> tests;

		for (const std::string &path : searched_values(!is_numeric))
			tests.push_back(fmt::format("exists({} ? ({}{}))", path, equal, in_string));
		predicate += fmt::format(" && ({})", fmt::join(tests, " || "));
	}
	if (!is_numeric)
		predicate += fmt::format(" || exists($queen_type ? ({}))", in_string);
	if (is_short_id(term.text) || is_uuid(term.text))
		predicate += fmt::format(" || exists($queen_id ? ({}))", like(term.text + "$"));
	return "(" + predicate + ")";
}

/* The condition that @ contains the JSON. With has_markers, what Active Job has serialized also equals its text. */
std::string
containment(std::string_view json, bool has_markers)
{
	const bool is_object = json.starts_with('{');

	if (!is_object && !json.starts_with('['))
		return has_markers
				   ? fmt::format("@ == {0} || @._aj_globalid == {0} || exists(@._aj_serialized) && @.value == {0}",
								 json)
				   : fmt::format("@ == {}", json);

	const JsonParts parts(json);
	std::string test = fmt::format("@.type() == \"{}\"", is_object ? "object" : "array");

	for (const JsonPart &part : parts.all())
	{
		test += is_object ? " && exists(@." : " && exists(@[*]";
		if (is_object)
			append_json_string(test, part.name);
		test += " ? (" + containment(part.json, has_markers) + "))";
	}
	return test;
}

std::string
some_argument_contains(std::string_view json)
{
	return fmt::format("(exists({0}.arguments[*] ? ({1})) || exists($.task) && "
					   "(exists($.args[*] ? ({2})) || exists($.kwargs ? ({2}))))",
					   active_job_path, containment(json, true), containment(json, false));
}

} // namespace

SearchKind
kind_of_search(std::string_view text)
{
	text = without_blanks(text);
	if (text.find_first_not_of("{}[] \t\r\n") == std::string_view::npos)
		throw UsageError(empty_search);
	if (text.starts_with('{') || (text.starts_with('[') && text.ends_with(']')))
		return SearchKind::json;
	if (text.starts_with("$.") || text.starts_with("$[") || text.starts_with("exists($"))
		return SearchKind::jsonpath;
	/* what unset variables leave of "$a-$b" */
	if (text.find('"') == std::string_view::npos &&
		std::ranges::all_of(text, [](unsigned char byte) { return byte < 0x80 && std::isalnum(byte) == 0; }))
		throw UsageError(empty_search, "To search for punctuation, put it in double quotes.");
	return SearchKind::words;
}

std::string
predicate_for_words(std::string_view text, std::string_view server_encoding)
{
	std::vector<std::string> predicates;

	for (const Term &term : terms_of(text))
		predicates.push_back(predicate_for(term, server_encoding));
	/* in the lax mode, each element of an array would be tested twice */
	return fmt::format("strict {}", fmt::join(predicates, " && "));
}

std::string
predicate_for_json(std::string_view json)
{
	const JsonParts parts(json);
	std::vector<std::string> tests;

	if (json.starts_with('{'))
		tests.push_back(some_argument_contains(json));
	else
		for (const JsonPart &part : parts.all())
			tests.push_back(some_argument_contains(part.json));
	return fmt::format("strict exists($ ? ({})) || {}", containment(json, false), fmt::join(tests, " && "));
}

std::string
as_substrings(std::string_view text)
{
	std::vector<std::string> words;

	if (kind_of_search(text) != SearchKind::words)
		return std::string(text);
	for (const Term &term : terms_of(text))
		words.push_back(fmt::format("*{0}{1}{2}{0}*", term.text.find('"') == std::string::npos ? "\"" : "",
									term.is_exact ? "=" : "", term.text));
	return fmt::format("{}", fmt::join(words, " "));
}

bool
is_uuid(std::string_view text)
{
	for (size_t i = 0; i < text.size(); i++)
		if (i == 8 || i == 13 || i == 18 || i == 23 ? text[i] != '-' : !is_hex(text.substr(i, 1)))
			return false;
	return text.size() == 36;
}

std::string
short_id(std::string_view id)
{
	return std::string(id.substr(id.size() - std::min(id.size(), short_id_digits)));
}

bool
is_short_id(std::string_view text)
{
	return text.size() == short_id_digits && is_hex(text);
}

} // namespace queen::cli::queries
