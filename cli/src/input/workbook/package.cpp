/*
 * package.cpp: a zip archive of XML documents, through libarchive and Expat. See package.h.
 */
#include "input/workbook/package.h"

#include <archive.h>
#include <archive_entry.h>
#include <expat.h>
#include <fmt/format.h>
#include <unistd.h>

#include <algorithm>
#include <charconv>
#include <cstring>

#include "base/signals.h"
#include "input/words.h"

namespace queen::cli
{

namespace
{

/* Expat keeps the open elements and the current tag in memory. */
constexpr int deepest_xml = 200;
constexpr std::int64_t longest_tag = 4 << 20;

std::string_view
without_prefix(std::string_view name)
{
	return name.substr(name.find(':') + 1);
}

std::string
part_key(std::string_view path)
{
	std::string key = in_lower_case(path);

	std::ranges::replace(key, '\\', '/');
	return key.erase(0, key.find_first_not_of('/'));
}

class XmlParser
{
  public:
	XmlParser(const Package &package, const std::string &part, const XmlHandlers &handlers);

	/* An empty block ends the document. */
	void feed(std::string_view block);

  private:
	/* No exception may pass through Expat. */
	template <typename Work>
	static void
	guarded(void *data, Work work) noexcept
	{
		auto &self = *static_cast<XmlParser *>(data);

		try
		{
			self.unreported_ = 0;
			if (!self.failure_)
				work(self);
		}
		catch (...)
		{
			self.failure_ = std::current_exception();
			XML_StopParser(self.parser_.get(), XML_FALSE);
		}
	}

	Error
	damage(const char *what) const
	{
		return package_.damage(fmt::format("{}: {}.", part_, what));
	}

	const Package &package_;
	const std::string &part_;
	const XmlHandlers &handlers_;
	const std::unique_ptr<XML_ParserStruct, void (*)(XML_Parser)> parser_;
	std::exception_ptr failure_;
	int depth_ = 0;
	std::int64_t unreported_ = 0; /* bytes since a handler was called */
};

XmlParser::XmlParser(const Package &package, const std::string &part, const XmlHandlers &handlers)
	: package_(package), part_(part), handlers_(handlers), parser_(XML_ParserCreate(nullptr), XML_ParserFree)
{
	if (!parser_)
		throw std::bad_alloc();
	XML_SetUserData(parser_.get(), this);
	XML_SetStartElementHandler(parser_.get(), [](void *data, const char *name, const char **attributes) {
		guarded(data, [&](XmlParser &self) {
			if (++self.depth_ > deepest_xml)
				throw self.damage("too many nested elements");
			self.handlers_.begin({without_prefix(name), attributes});
		});
	});
	XML_SetEndElementHandler(parser_.get(), [](void *data, const char *name) {
		guarded(data, [&](XmlParser &self) {
			self.depth_--;
			self.handlers_.end(without_prefix(name));
		});
	});
	XML_SetCharacterDataHandler(parser_.get(), [](void *data, const char *text, int size) {
		guarded(data, [&](XmlParser &self) { self.handlers_.text({text, static_cast<size_t>(size)}); });
	});
	/* no spreadsheet writes one, and its entities could be of any size */
	XML_SetStartDoctypeDeclHandler(parser_.get(), [](void *data, const char *, const char *, const char *, int) {
		guarded(data, [](XmlParser &self) { throw self.damage("unexpected document type declaration"); });
	});
}

void
XmlParser::feed(std::string_view block)
{
	unreported_ += std::ssize(block);
	if (unreported_ > longest_tag)
		throw damage("a tag is too long");
	if (XML_Parse(parser_.get(), block.data(), static_cast<int>(block.size()), block.empty()) == XML_STATUS_OK)
		return;
	if (failure_)
		std::rethrow_exception(failure_);
	if (XML_GetErrorCode(parser_.get()) == XML_ERROR_NO_MEMORY)
		throw std::bad_alloc();
	throw damage(XML_ErrorString(XML_GetErrorCode(parser_.get())));
}

} // namespace

std::string_view
XmlElement::operator[](std::string_view attribute) const
{
	for (const char **at = attributes; *at != nullptr; at += 2)
		if (without_prefix(*at) == attribute && !std::string_view(*at).starts_with("xmlns:"))
			return at[1];
	return {};
}

bool
XmlElement::is_set(std::string_view attribute) const
{
	return is_among((*this)[attribute], "1 true");
}

Package::Package(Stream &in) : name(in.bytes.name), bytes_(in.bytes), descriptor_(in.bytes.seekable_descriptor())
{
	if (descriptor_ < 0)
		copy_to_file(in);

	const std::shared_ptr<archive> zip = open();
	archive_entry *entry = nullptr;

	for (int index = 0;; index++)
	{
		const int status = archive_read_next_header(zip.get(), &entry);

		if (status == ARCHIVE_EOF)
			break;
		if (status < ARCHIVE_WARN)
			fail(zip.get());
		if (const char *path = archive_entry_pathname(entry))
			parts_[part_key(path)] = {index, archive_entry_size(entry)};
	}
}

void
Package::copy_to_file(Stream &in)
{
	const char *const variable = std::getenv("TMPDIR");
	const std::string folder = variable != nullptr && *variable != 0 ? variable : "/tmp";
	std::string path = folder + "/queen-XXXXXX";
	const auto check = [&](bool has_worked) {
		if (!has_worked)
			throw Error(fmt::format("could not write a temporary file in \"{}\": {}", folder, std::strerror(errno)),
						"A workbook from a pipe needs one. Name the workbook's file instead, or set TMPDIR.");
	};

	descriptor_ = mkstemp(path.data());
	check(descriptor_ >= 0);
	unlink(path.c_str());

	std::FILE *const file = fdopen(descriptor_, "w");

	check(file != nullptr);
	copy_.reset(file, std::fclose);
	do
	{
		check(std::fwrite(in.window().data(), 1, in.window().size(), file) == in.window().size());
		in.consume(in.window().size());
	} while (in.more());
	check(std::fflush(file) == 0);
}

std::shared_ptr<archive>
Package::open() const
{
	std::shared_ptr<archive> zip(archive_read_new(), archive_read_free);

	if (!zip)
		throw std::bad_alloc();
	archive_read_support_format_zip_seekable(zip.get());
	lseek(descriptor_, 0, SEEK_SET);
	if (archive_read_open_fd(zip.get(), descriptor_, 1 << 16) != ARCHIVE_OK)
		throw damage("The directory at the end of the zip archive is missing.");
	return zip;
}

void
Package::fail(archive *zip) const
{
	const char *const why = archive_error_string(zip);

	if (archive_errno(zip) == ENOMEM)
		throw std::bad_alloc();
	throw damage(why != nullptr ? std::string(trimmed(why)) + "." : "");
}

const Package::Part &
Package::find(const std::string &part) const
{
	if (!has(part))
		throw damage("The part \"" + part + "\" is missing.");
	return parts_.at(part_key(part));
}

bool
Package::has(const std::string &part) const
{
	return parts_.contains(part_key(part));
}

std::int64_t
Package::size_of(const std::string &part) const
{
	return find(part).size;
}

void
Package::parse(const std::string &part, const XmlHandlers &handlers) const
{
	const Part &found = find(part);
	const std::shared_ptr<archive> zip = open();
	XmlParser parser(*this, part, handlers);
	archive_entry *entry = nullptr;
	std::string block(1 << 16, 0);

	for (int index = 0; index <= found.index; index++)
		if (archive_read_next_header(zip.get(), &entry) < ARCHIVE_WARN)
			fail(zip.get());
	try
	{
		for (std::int64_t count = 1, total = 0; count > 0; total += count)
		{
			check_for_stop();
			count = archive_read_data(zip.get(), block.data(), block.size());
			if (count < 0)
				fail(zip.get());
			if (total + count > found.size)
				throw damage("The part \"" + part + "\" is longer than the archive says.");
			if (!copy_)
				bytes_.position = lseek(descriptor_, 0, SEEK_CUR);
			parser.feed({block.data(), static_cast<size_t>(count)});
		}
	}
	catch (const StopParsing &)
	{
		/* the rest is not needed */
	}
}

size_t
Package::number(std::string_view text, size_t most) const
{
	size_t value = 0;
	const auto [end, error] = std::from_chars(text.begin(), text.end(), value);

	if (error != std::errc() || end != text.end() || value > most)
		throw damage(fmt::format("Expected a number up to {}, but found \"{}\".", most, excerpt(text)));
	return value;
}

Error
Package::damage(const std::string &detail) const
{
	Error error(name + " is a damaged workbook or zip archive",
				"Check that the file was written or copied to its end, or open it and save it again.");

	error.detail = detail;
	return error;
}

} // namespace queen::cli
