/*
 * stream.cpp: a file or standard input, as lines or through a window. See stream.h.
 */
#include "input/stream.h"

#include <fmt/format.h>
#include <iconv.h>

#include <algorithm>
#include <cassert>
#include <cstdlib>
#include <cstring>

#include "base/text.h"
#include "input/words.h"

namespace queen::cli
{

namespace
{

constexpr size_t chunk = 1 << 18;

/* That of UTF-32LE begins like that of UTF-16LE. */
constexpr std::pair<std::string_view, const char *> marks[] = {{{"\xff\xfe\0\0", 4}, "UTF-32LE"},
															   {{"\0\0\xfe\xff", 4}, "UTF-32BE"},
															   {"\xff\xfe", "UTF-16LE"},
															   {"\xfe\xff", "UTF-16BE"},
															   {byte_order_mark, ""}};

constexpr const char *encoding_hint =
	"Name the encoding that the file was saved in, as with --encoding windows-1252 (Excel in western Europe and "
	"America), macintosh or utf-16le. \"iconv -l\" lists all.";

} // namespace

Stream::Stream(const std::string &path, Unpack unpack) : bytes(path, unpack), buffer_(nullptr, std::free)
{
}

size_t
Stream::read(char *to, size_t most)
{
	if (alarm != Moment::max() && (!bytes.is_ready_by(alarm) || Moment::clock::now() >= alarm))
	{
		alarm = Moment::max();
		on_alarm();
	}
	return bytes.read(to, most);
}

/* What precedes an invalid byte is returned first, so that the error can name the line. */
size_t
Stream::read_converted(char *to, size_t most)
{
	for (;;)
	{
		char *in = unconverted_.data();
		char *out = to;
		size_t left = unconverted_.size();
		size_t room = most;
		const bool is_invalid =
			iconv(converter_.get(), &in, &left, &out, &room) == static_cast<size_t>(-1) && errno == EILSEQ;

		unconverted_.erase(0, unconverted_.size() - left);
		if (out > to)
			return most - room;
		if (is_invalid)
			throw error_at(line(end_ - begin_),
						   fmt::format("invalid byte 0x{:02X} for encoding {}",
									   static_cast<unsigned char>(unconverted_[0]), encoding_),
						   encoding_hint);

		const size_t count = read(to, most);

		if (count == 0 && left > 0)
			throw error_at(line(end_ - begin_), "the input ends in the middle of a character of " + encoding_);
		if (count == 0)
		{
			/* some converters hold a letter back, in case an accent follows */
			iconv(converter_.get(), nullptr, nullptr, &out, &room);
			return most - room;
		}
		unconverted_.append(to, count);
	}
}

bool
Stream::more()
{
	const size_t kept = end_ - begin_;

	if (kept > longest)
		throw error_at(line_, fmt::format("what begins here is longer than {} MB", longest >> 20));
	if (begin_ > 0)
		std::memmove(buffer_.get(), buffer_.get() + begin_, kept);
	begin_ = 0;
	end_ = kept;
	if (capacity_ < kept + chunk)
	{
		const size_t wanted = 2 * (kept + chunk);
		void *const larger = std::realloc(buffer_.get(), wanted);

		if (larger == nullptr)
			throw std::bad_alloc();
		std::ignore = buffer_.release();
		buffer_.reset(static_cast<char *>(larger));
		capacity_ = wanted;
	}
	end_ += converter_ ? read_converted(buffer_.get() + end_, chunk) : read(buffer_.get() + end_, chunk);
	return end_ > kept;
}

std::int64_t
Stream::line(size_t at) const
{
	const std::string_view before = window().substr(0, at);
	std::int64_t number = line_;

	for (size_t end = before.find(line_end); end != std::string_view::npos; end = before.find(line_end, end + 1))
		number++;
	return number;
}

void
Stream::consume(size_t count)
{
	assert(count <= end_ - begin_);
	line_ = line(count);
	begin_ += count;
}

std::optional<Line>
Stream::next_line()
{
	size_t end = window().find(line_end);

	while (end == std::string_view::npos)
	{
		const size_t searched = window().size();

		if (!more())
			break;
		end = window().find(line_end, searched);
	}
	if (window().empty())
		return std::nullopt;

	Line found = {window().substr(0, end), line_++};

	begin_ += found.text.size() + (end == std::string_view::npos ? 0 : 1);
	if (found.text.ends_with('\r'))
		found.text.remove_suffix(1);
	return found;
}

void
Stream::decode(std::string encoding)
{
	const auto *const mark =
		std::ranges::find_if(marks, [&](const auto &one) { return window().starts_with(one.first); });

	if (mark != std::end(marks))
	{
		consume(mark->first.size());
		encoding = mark->second;
	}
	/* the readers check UTF-8 themselves, for each message */
	if (is_among(lower_case(encoding), "utf8 utf-8") || encoding.empty())
		return;

	/* iconv would take //IGNORE as leave to drop characters */
	iconv_t converter = iconv_open("UTF-8", encoding.substr(0, encoding.find("//")).c_str());

	if (reinterpret_cast<std::intptr_t>(converter) == -1)
		throw UsageError("--encoding " + encoding + " is not known", encoding_hint);
	converter_.reset(converter, iconv_close);
	encoding_ = encoding;
	unconverted_ = window();
	end_ = begin_;
}

Error
Stream::not_text(std::int64_t line, std::string_view text) const
{
	size_t at = 0;

	for (std::string_view rest = text; !rest.empty() && rest[0] != 0 && take_character(rest) != invalid_character;)
		at = text.size() - rest.size();
	line += std::count(text.begin(), text.begin() + at, line_end);
	if (text.at(at) == 0)
		return error_at(line, "PostgreSQL cannot store the zero byte in this line",
						"Is the file complete? If it is in UTF-16, say --encoding utf-16le or utf-16be.");
	return error_at(
		line,
		fmt::format("the byte 0x{:02X} is not UTF-8: {}", static_cast<unsigned char>(text[at]), excerpt_at(text, at)),
		encoding_hint);
}

Error
Stream::out_of_memory() const
{
	return error_at(
		line_, "out of memory",
		"A message needs up to ten times its size, and a file from \"zstd --long\" up to 2 GB. Raise the memory limit of this process or its container.");
}

Error
Stream::error_at(std::int64_t line, const std::string &what, std::string hint) const
{
	return Error(fmt::format("{}, line {}: {}", bytes.name, line, what), std::move(hint));
}

} // namespace queen::cli
