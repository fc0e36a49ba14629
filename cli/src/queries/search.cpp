/*
 * search.cpp: from the words that people search for to a jsonpath. See search.h.
 */
#include "queries/search.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <vector>

#include "base/error.h"
#include "base/text.h"

namespace queen::cli::queries
{

namespace
{

constexpr const char *empty_search = "the text to search for is empty";

/* As is_word_character. [[:alnum:]] would depend on the locale, and include scripts that have no spaces. */
constexpr const char *word_class = R"([0-9a-z\u00c0-\u052f])";

constexpr const char *month_names = "(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)";

struct Term
{
	std::string text;
	bool is_exact = false;
	bool open_start = false;
	bool open_end = false;
};

bool
take_prefix(std::string_view &text, char prefix)
{
	const bool found = text.starts_with(prefix);

	text.remove_prefix(found);
	return found;
}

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
	return character < 0x80 ? std::isalnum(static_cast<int>(character)) != 0 : character >= 0xc0 && character <= 0x52f;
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

Neighbours
neighbours_of(std::string_view word)
{
	std::string_view rest = word;
	const char32_t first = take_character(rest);
	char32_t last = first;
	const bool is_year = word.size() == 4 && (word.starts_with("19") || word.starts_with("20"));
	Neighbours found;

	while (!rest.empty())
		last = take_character(rest);
	if (is_word_character(first) || is_number(word))
		found.before.emplace_back(word_class);
	if (is_word_character(last))
		found.after.emplace_back(word_class);
	/* a date or a time; a fraction, a version or an IP address */
	if (is_digits(word) && (word.size() <= 2 || is_year))
		found.add(fmt::format(R"(\d[-+.:]|\m\d+/|\m{}[ -](\d+,? )?)", month_names),
				  fmt::format(R"([-.:/]\d|[ -]{}\M)", month_names));
	else if (is_digits(word) || is_number(word))
		found.add(R"(\d\.)", R"(\.\d)");
	/* a uuid, unless the word can only be a piece of one */
	if ((word.size() == 4 && is_hex(word)) || (is_digits(word) && (word.size() == 8 || word.size() == 12)))
		found.add("(-[0-9a-f]{4}){3}-", "(-[0-9a-f]{4}){0,3}-[0-9a-f]{12}");
	/* another mail address */
	if (is_word_character(first) && is_word_character(last) && word.find('.', word.find('@')) != std::string_view::npos)
		found.add(R"(\w[-+._])", R"([-.]\w)");
	return found;
}

std::string
like(std::string_view pattern, const char *flags = "i")
{
	std::string test = "@ like_regex ";

	append_json_string(test, pattern);
	return fmt::format("{} flag \"{}\"", test, flags);
}

/* A condition on the string @. */
std::string
string_test(const Term &term)
{
	const Neighbours neighbours = neighbours_of(term.text);
	std::string pattern;

	for (const char byte : term.text)
		(pattern += std::string_view(R"(\^$.|?*+()[]{})").find(byte) != std::string_view::npos ? "\\" : "") += byte;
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
	const std::string active_job = "$ ? (exists(@.job_class) && exists(@.arguments))";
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
predicate_for(const Term &term, bool has_variables)
{
	const bool is_numeric = is_number(term.text) || is_digits(term.text);
	const bool is_value = is_number(term.text) || term.text == "true" || term.text == "false";
	const std::string equal = is_value ? "@ == " + term.text + " || " : "";
	const std::string in_string = string_test(term);
	/* most messages fail this test, which is much cheaper than the exact one */
	std::string predicate = fmt::format("exists($.** ? ({}{}))", equal, like(term.text, "iq"));

	if (!(term.open_start && term.open_end) && (term.is_exact || !is_uuid(term.text)))
	{
		std::vector<std::string> tests;

		for (const std::string &path : searched_values(!is_numeric))
			tests.push_back(fmt::format("exists({} ? ({}{}))", path, equal, in_string));
		predicate += fmt::format(" && ({})", fmt::join(tests, " || "));
	}
	if (has_variables && !is_numeric)
		predicate += fmt::format(" || exists($queen_type ? ({}))", in_string);
	if (has_variables && (is_short_id(term.text) || is_uuid(term.text)))
		predicate += fmt::format(" || exists($queen_id ? ({}))", like(term.text + "$"));
	return "(" + predicate + ")";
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
predicate_for_words(std::string_view text, bool has_variables)
{
	std::vector<std::string> predicates;

	for (const Term &term : terms_of(text))
		predicates.push_back(predicate_for(term, has_variables));
	/* in the lax mode, each element of an array would be tested twice */
	return fmt::format("strict {}", fmt::join(predicates, " && "));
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
