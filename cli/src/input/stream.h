/*
 * stream.h: a file or standard input, read once from its start to its end, as lines or through a window.
 *
 *	Stream in(path);
 *
 *	while (const auto line = in.next_line())
 *		if (is_bad(line->text))
 *			throw in.error_at(line->number, "what is wrong");
 */
#ifndef QUEEN_CLI_INPUT_STREAM_H
#define QUEEN_CLI_INPUT_STREAM_H

#include <functional>
#include <memory>
#include <optional>
#include <string_view>

#include "base/error.h"
#include "input/bytes.h"

namespace queen::cli
{

struct Line
{
	std::string_view text; /* without LF or CRLF; valid until the stream is read again */
	std::int64_t number;   /* from 1 */
};

class Stream
{
  public:
	/* "-" is standard input. */
	explicit Stream(const std::string &path, Unpack unpack = Unpack::yes);

	/* Also empty lines, and a last one that lacks its end. */
	std::optional<Line> next_line();

	/* What has been read and not yet consumed. */
	std::string_view
	window() const
	{
		return {buffer_.get() + begin_, end_ - begin_};
	}

	/* Makes the window longer, and may move it. Returns false at the end. */
	bool more();

	void consume(size_t count);

	/* The number of the line in which the window begins, or that place in it. */
	std::int64_t line(size_t at = 0) const;

	/* Converts the window and all that follows to UTF-8. A byte order mark overrides the encoding, which may be empty. */
	void decode(std::string encoding);

	/* "NAME, line N: what" */
	Error error_at(std::int64_t line, const std::string &what, std::string hint = {}) const;

	/* For a text that begins in that line, and is not UTF-8 or has a zero byte. */
	Error not_text(std::int64_t line, std::string_view text) const;

	/* What std::bad_alloc means to the user. */
	Error out_of_memory() const;

	Bytes bytes; /* has the name, and the figures for a progress line */
	char line_end = '\n';

	/* more throws rather than make a window longer than this. The server takes no value of 1 GB. */
	size_t longest = size_t{1} << 30;

	/* more calls on_alarm, once, when it is that late, whether or not it is waiting for input then. */
	Moment alarm = Moment::max();
	std::function<void()> on_alarm;

  private:
	size_t read(char *to, size_t most);
	size_t read_converted(char *to, size_t most);

	std::unique_ptr<char, void (*)(void *)> buffer_;
	size_t capacity_ = 0;
	size_t begin_ = 0;
	size_t end_ = 0;
	std::int64_t line_ = 1;
	std::shared_ptr<void> converter_;
	std::string encoding_;
	std::string unconverted_;
};

} // namespace queen::cli

#endif
