/*
 * error_cause.cpp: the cause of an error. See error_cause.h.
 */
#include "core/error_cause.h"

#include <algorithm>
#include <initializer_list>

#include "core/error_headlines.h"

namespace queen::core
{

namespace
{

using Text = std::string_view;

constexpr std::size_t none = Text::npos;

bool
is_digit(char c)
{
	return c >= '0' && c <= '9';
}

char
lower(char c)
{
	return c >= 'A' && c <= 'Z' ? (char) (c - 'A' + 'a') : c;
}

bool
is_letter(char c)
{
	return (lower(c) >= 'a' && lower(c) <= 'z') || (unsigned char) c > 127;
}

bool
is_alnum(char c)
{
	return is_letter(c) || is_digit(c);
}

bool
is_hex(Text word)
{
	return word.find_first_not_of("0123456789abcdefABCDEF") == none;
}

bool
is_in(char c, Text set)
{
	return set.find(c) != none;
}

/* The words are in lower case. */
bool
is_one_of(Text word, std::initializer_list<Text> words)
{
	const auto same = [](char a, char b) { return lower(a) == b; };

	return std::any_of(words.begin(), words.end(), [&](Text other) {
		return std::equal(word.begin(), word.end(), other.begin(), other.end(), same);
	});
}

/* These two tolerate a position past the end. */
char
char_at(Text text, std::size_t at)
{
	return at < text.size() ? text[at] : '\0';
}

Text
from(Text text, std::size_t at)
{
	text.remove_prefix(std::min(at, text.size()));
	return text;
}

Text
up_to(Text text, std::size_t end)
{
	return {text.data(), std::min(end, text.size())};
}

/* Does the quoted text after this word name a part of the program, or hold the error's own words? */
bool
introduces_name(Text word)
{
	return is_one_of(word,
					 {"argument", "attribute", "class",	  "code",	"column",	"constraint", "err",	"error",
					  "function", "in",		   "index",	  "invoke", "message",	"method",	  "module", "msg",
					  "named",	  "property",  "reading", "reason", "relation", "table",	  "type",	"variable"});
}

/* A status such as "HTTP 503" tells causes apart. rest follows the word. */
bool
is_status(Text before, Text word, Text rest)
{
	if (is_in(char_at(rest, 0), ".:-/") && is_digit(char_at(rest, 1)))
		return false;
	if (is_one_of(before, {"sqlstate"}))
		return word.size() == 5;
	return word.size() <= 3 && is_one_of(before, {"code", "errno", "error", "http", "signal", "status", "statuscode"});
}

/* Names such as psycopg2.errors, Mysql2::Error and OAuth2Error have a digit, but do not vary. */
bool
is_qualified_name(Text word, Text rest)
{
	return is_letter(word[0]) && !is_hex(word) && std::count_if(word.begin(), word.end(), is_digit) == 1 &&
		   ((char_at(rest, 0) == '.' && is_letter(char_at(rest, 1))) || rest.starts_with("::") ||
			word.ends_with("Error") || word.ends_with("Exception"));
}

bool
is_part_of_date(Text word)
{
	return word.size() == 3 && word[0] != lower(word[0]) &&
		   is_one_of(word, {"jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec", "mon",
							"tue", "wed", "thu", "fri", "sat", "sun"});
}

/* The length of the URL or e-mail address at the start of the text, or 0. */
std::size_t
address_size(Text text)
{
	constexpr std::size_t longest_local_part = 64;
	std::size_t at = 0;

	while (at < longest_local_part && (is_alnum(char_at(text, at)) || is_in(char_at(text, at), "._+-")))
		at++;
	if (char_at(text, at) != '@' && !from(text, at).starts_with("://"))
		return 0;
	text = up_to(text, text.find_first_of(" \t\"'`<>()[],", at));
	return text.find_last_not_of(".:;") + 1;
}

/* The position of the quote that closes the one at the start of the text, or none. Ruby closes ` with '. */
std::size_t
closing_quote(Text text)
{
	for (std::size_t at = 1; at < text.size(); at++)
		if (text[at] == '\\')
			at++;
		else if ((text[at] == text[0] || (text[0] == '`' && text[at] == '\'')) && !is_alnum(char_at(text, at + 1)))
			return at;
	return none;
}

/*
 * Is the quoted text between these the whole message? So it is on its own, in Python's KeyError: '...', and as the last
 * argument in the repr of an exception, such as OSError(2, '...').
 */
bool
is_whole_message(Text before, Text rest)
{
	/* "queen work" puts this before a program's message */
	if (before.starts_with("exit status ") && before.find(": ") != none)
		before = from(before, before.find(": ") + 2);

	const Text name = up_to(before, before.find_first_of(" ("));
	const Text after = from(before, name.size());

	if (rest.find_first_not_of(",)") != none)
		return false;
	if (before.empty())
		return true;
	if (std::none_of(name.begin(), name.end(), [](char c) { return c != lower(c); }))
		return false;
	return after == "(" || (after.starts_with('(') && after.ends_with(", ")) || (name.ends_with(':') && after == " ");
}

/* Copies lines to a cause. Each function that takes the rest of a line returns how many bytes it has used. */
struct Writer
{
	ErrorCause cause = {};
	Text last_word;

	Text
	written() const
	{
		return {cause.data, cause.size};
	}

	void
	put(Text text)
	{
		text = up_to(text, ErrorCause::capacity - cause.size);
		std::copy(text.begin(), text.end(), cause.data + cause.size);
		cause.size += text.size();
	}

	/* The end of the last question mark, if only these characters follow it; otherwise none. */
	std::size_t
	variable_before(Text separators) const
	{
		const std::size_t at = written().find_last_not_of(separators);

		return char_at(written(), at) == '?' ? at + 1 : none;
	}

	/* The parts of a time, an address or a list make one question mark, however many they are. */
	void
	put_variable()
	{
		const std::size_t earlier = variable_before(" .,:-+/_");

		last_word = {};
		if (earlier != none)
			cause.size = earlier;
		else
		{
			/* a sign belongs to its number */
			cause.size -= written().ends_with(" -");
			put("?");
		}
	}

	std::size_t
	put_word(Text text)
	{
		const Text word =
			up_to(text, (std::size_t)(std::find_if_not(text.begin(), text.end(), is_alnum) - text.begin()));
		const Text rest = from(text, word.size());
		bool varies;

		if (const std::size_t address = address_size(text); address > 0)
		{
			put_variable();
			return address;
		}
		if (std::any_of(word.begin(), word.end(), is_digit))
			varies = !is_status(last_word, word, rest) && !is_qualified_name(word, rest);
		/* a hexadecimal id, or a group of a UUID, may happen to have no digit */
		else if (is_hex(word) && word.size() >= 4)
			varies = word.size() >= 7 || (word.size() == 4 && variable_before("-:") != none);
		else
			varies = is_part_of_date(word);
		if (varies)
			put_variable();
		else
		{
			put(word);
			last_word = word;
		}
		return word.size();
	}

	std::size_t
	put_quoted(Text text, bool nested)
	{
		const std::size_t end = closing_quote(text);
		const Text inside = from(up_to(text, end), 1);
		const Text rest = from(text, inside.size() + 2);
		const bool is_json_key =
			rest.starts_with(':') && is_in(char_at(written(), written().find_last_not_of(' ')), "{,");
		const bool is_message = !nested && is_whole_message(written(), rest);

		put(up_to(text, 1));
		if (is_message)
			put_line(inside);
		else if (!nested && (is_json_key || introduces_name(last_word)))
			put_line(inside, true);
		else
			put_variable();
		put(up_to(from(text, end), 1));
		if (!is_json_key)
			last_word = {};
		return text.size() - rest.size();
	}

	std::size_t
	put_next(Text text, bool nested)
	{
		/* a quote after a letter is an apostrophe, except in Python's b'...' */
		const bool may_open = !is_alnum(char_at(written(), cause.size - 1)) || last_word == "b";

		if (is_alnum(text[0]))
			return put_word(text);
		if (is_in(text[0], "\"'`") && may_open)
			return put_quoted(text, nested);
		/* PostgreSQL's Key (name)=(value) */
		if (text.starts_with(")=("))
		{
			put(")=(?");
			return std::min(text.find(')', 1), text.size());
		}
		if (text[0] == '?')
			put_variable();
		else if ((unsigned char) text[0] > ' ')
			put(up_to(text, 1));
		else if (cause.size > 0 && !written().ends_with(' '))
			put(" ");
		return 1;
	}

	void
	put_line(Text line, bool nested = false)
	{
		while (!line.empty() && cause.size < ErrorCause::capacity)
			line = from(line, put_next(line, nested));
	}
};

} // namespace

ErrorCause
error_cause(std::string_view error)
{
	constexpr std::size_t half = ErrorCause::capacity / 2;
	const ErrorHeadlines lines = error_headlines(up_to(error, error_bytes_read));
	Writer writer;

	writer.put_line(lines.main);
	if (!lines.root.empty())
	{
		/* leave room for the root, which says more */
		if (writer.cause.size > half)
			writer.cause.size = std::min(writer.cause.size, writer.written().rfind(' ', half));
		writer.put("; ");
		writer.put_line(lines.root);
	}
	writer.cause.size = writer.written().find_last_not_of(' ') + 1;
	return writer.cause;
}

} // namespace queen::core
