/*
 * error_text.cpp: see error_text.h.
 */
#include "worker/error_text.h"

#include <algorithm>
#include <cctype>
#include <utility>

#include "../../../src/core/error_headlines.h"

namespace queen::cli
{

namespace
{

using Line = std::string_view;
using Phrases = std::initializer_list<std::string_view>;

constexpr size_t longest_headline = 500;
constexpr size_t longest_trace_start = 1000;
constexpr size_t longest_output_end = 2000;

/* An error that so many ordinary lines follow has not ended the program. */
constexpr int lines_until_stale = 20;

enum class LineRank
{
	routine,
	plain,
	complaint,
	exception,
};

bool
begins_with_any(Line line, Phrases phrases)
{
	return std::any_of(phrases.begin(), phrases.end(), [&](Line phrase) { return line.starts_with(phrase); });
}

bool
has_any(Line line, Phrases phrases)
{
	return std::any_of(phrases.begin(), phrases.end(), [&](Line phrase) { return line.find(phrase) != Line::npos; });
}

Line
without_blank_end(Line text)
{
	return text.substr(0, text.find_last_not_of(" \t\r\n") + 1);
}

/* Moves a position forward, out of a character of UTF-8. */
size_t
at_character(Line text, size_t at)
{
	for (int skipped = 0; skipped < 3 && at < text.size() && (text[at] & 0xc0) == 0x80; skipped++)
		at++;
	return at;
}

/* Of Ruby's "file:7:in 'method': message (Class)", or npos. */
size_t
ruby_message_start(Line line)
{
	const size_t at = line.find("': ", std::min(line.find(":in `"), line.find(":in '")));

	return at == Line::npos ? at : at + 3;
}

/* The first word that is a log level or speaks of failure decides, so "INFO 0 failed" is routine. */
LineRank
rank_by_words(Line line)
{
	std::string word;
	std::string before;
	bool is_upper = true;

	for (const unsigned char c : std::string(line) + ' ')
	{
		if (std::isalpha(c) != 0)
		{
			word += static_cast<char>(std::tolower(c));
			is_upper &= std::isupper(c) != 0;
			continue;
		}
		if (word.empty())
			continue;

		const auto is_in = [&](Phrases words) { return std::find(words.begin(), words.end(), word) != words.end(); };

		if ((is_upper || before.empty() || before == "level") &&
			is_in({"trace", "debug", "info", "notice", "warn", "warning"}))
			return LineRank::routine;
		if (word.ends_with("error") || word.ends_with("exception") || is_in({"fatal", "critical", "severe", "failed"}))
			return LineRank::complaint;
		before = std::exchange(word, "");
		is_upper = true;
	}
	return LineRank::plain;
}

LineRank
rank_of_line(Line line)
{
	if (begins_with_any(line, {"panic: ", "fatal error: ", "Exception in thread "}) ||
		ruby_message_start(line) != Line::npos)
		return LineRank::exception;

	const LineRank rank = rank_by_words(line);

	return rank == LineRank::complaint && has_any(line, {"Error: ", "Error [", "Exception: "}) ? LineRank::exception
																							   : rank;
}

/* Finds the last line of the highest rank, but forgets an error once the program has evidently gone on. */
class HeadlineSearch
{
  public:
	void
	read(Line line)
	{
		const size_t indent = line.find_first_not_of(" \t");

		if (indent == Line::npos)
			return;
		/* Node says that in place of the frames of a thrown string */
		if (indent > 0 || line.starts_with("(Use `node "))
			read_detail(line.substr(indent));
		else
			read_message(line);
	}

	Line headline;
	Line root; /* Java's last "Caused by" */

  private:
	void
	offer(Line line, LineRank rank)
	{
		if (rank < rank_)
			return;
		headline = line;
		root = {};
		rank_ = rank;
		has_frames_ = false;
		later_lines_ = 0;
	}

	void
	read_detail(Line line)
	{
		const Line above = std::exchange(previous_, {});

		later_lines_ = 0;
		follows_ruby_frame_ = line.starts_with("from ");
		is_announced_ |= line.starts_with("File \"");
		if (begins_with_any(line, {"at ", "from ", "(Use `node "}))
		{
			/* an exception that still lacks its frames has a message of several lines */
			if (!above.empty() && (rank_ != LineRank::exception || has_frames_))
				offer(above, LineRank::exception);
			has_frames_ = true;
		}
		else if (line.starts_with("| ") && !line.starts_with("|  ") && rank_of_line(line) == LineRank::exception)
			offer(line.substr(2), LineRank::exception); /* of a Python ExceptionGroup */
		else
			offer(line, LineRank::routine);
	}

	void
	read_message(Line line)
	{
		const bool is_ruby_cause = std::exchange(follows_ruby_frame_, false) && ruby_message_start(line) != Line::npos;

		previous_ = {};
		if (rank_ == LineRank::exception && (is_ruby_cause || line.starts_with("Caused by: ")))
		{
			root = is_ruby_cause ? root : line;
			has_frames_ = false;
			return;
		}
		/* what wrappers, usage hints and sh -x add */
		if (begins_with_any(line,
							{"exit status ", "make: *** [", "npm ", "Node.js v", "Try '", "Usage: ", "usage: ", "+ "}))
			return offer(line, LineRank::routine);

		const LineRank rank = is_announced_ ? LineRank::exception : rank_of_line(line);

		if (rank == LineRank::routine || ++later_lines_ > lines_until_stale)
			rank_ = std::min(rank_, LineRank::plain);
		offer(previous_ = line, rank);
		is_announced_ = line.starts_with("thread '") && line.ends_with(':');
	}

	LineRank rank_ = LineRank::routine;
	Line previous_;
	int later_lines_ = 0;
	bool has_frames_ = false;
	bool follows_ruby_frame_ = false;
	bool is_announced_ = false; /* Python and Rust print the place first, and then the message */
};

/* A thread's name or a long path would crowd out the message. */
Line
without_place(Line line)
{
	if (const size_t at = line.find("\" "); at != Line::npos && line.starts_with("Exception in thread \""))
		return line.substr(at + 2);
	return ruby_message_start(line) != Line::npos ? line.substr(ruby_message_start(line)) : line;
}

/* Of HTML, only the text up to the first line break, style or script. */
std::string
on_one_line(Line body, bool is_html)
{
	std::string line;

	for (size_t at = 0; at < body.size(); at++)
	{
		const bool is_tag = is_html && body[at] == '<';

		if (is_tag && begins_with_any(body.substr(at), {"<br", "<style", "<script"}))
			break;
		if (!is_tag && std::isspace(static_cast<unsigned char>(body[at])) == 0)
			line += body[at];
		else if (!line.empty() && line.back() != ' ')
			line += ' ';
		if (is_tag)
			at = std::min(body.find('>', at), body.size());
	}
	return std::string(without_blank_end(line));
}

} // namespace

std::string
quote_error_output(std::string_view output)
{
	HeadlineSearch search;

	output = without_blank_end(output);
	for (Line rest = output; !rest.empty();)
	{
		const Line line = rest.substr(0, rest.find_first_of("\r\n"));

		search.read(line.substr(0, at_character(line, longest_headline)));
		rest.remove_prefix(std::min(line.size() + 1, rest.size()));
	}
	if (search.headline.empty())
		return "";

	const auto start = static_cast<size_t>(search.headline.data() - output.data());
	const size_t end = at_character(output, output.size() - std::min(output.size(), longest_output_end));
	const size_t gap = at_character(output, start + longest_trace_start);
	std::string text = ": " + std::string(without_place(search.headline));

	if (without_place(search.headline) == output)
		return text;
	if (!search.root.empty())
		(text += '\n') += search.root;
	((text += '\n') += core::error_output_heading) += '\n';
	if (gap < end)
		(text += output.substr(start, gap - start)) += "\n...\n";
	return text += output.substr(gap < end ? end : std::min(start, end));
}

std::string
quote_response(std::string_view body)
{
	body = without_blank_end(body);
	if (body.empty())
		return "";
	body.remove_prefix(body.find_first_not_of(" \t\r\n"));

	/* the first line of a page, or of indented JSON, is the same for all errors */
	const bool is_document = begins_with_any(body, {"<", "{", "["}) && body.find('\n') != Line::npos;
	const std::string headline = is_document ? on_one_line(body, body[0] == '<') : "";

	return ": " + (headline.empty() ? "" : headline + '\n') + std::string(body);
}

} // namespace queen::cli
