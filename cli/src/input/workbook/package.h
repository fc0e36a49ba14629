/*
 * package.h: the zip archive of XML documents that a workbook is. Documents are streamed, because a sheet can be huge.
 */
#ifndef QUEEN_CLI_INPUT_WORKBOOK_PACKAGE_H
#define QUEEN_CLI_INPUT_WORKBOOK_PACKAGE_H

#include <cstdio>
#include <map>

#include "input/stream.h"

struct archive;

namespace queen::cli
{

/* All names are without their prefixes, which differ between writers. */
struct XmlElement
{
	/* Empty if there is no such attribute; the first if there are several. */
	std::string_view operator[](std::string_view attribute) const;

	bool is_set(std::string_view attribute) const;

	std::string_view name;
	const char **attributes;
};

/* They may throw. */
struct XmlHandlers
{
	std::function<void(const XmlElement &)> begin;
	std::function<void(std::string_view name)> end = [](std::string_view) {};
	std::function<void(std::string_view text)> text = [](std::string_view) {};
};

/* A handler throws this when it has seen enough. */
struct StopParsing
{
};

class Package
{
  public:
	/* Copies a pipe to a temporary file, because an archive has its directory at its end. */
	explicit Package(Stream &in);

	bool has(const std::string &part) const;

	/* Unpacked. */
	std::int64_t size_of(const std::string &part) const;

	void parse(const std::string &part, const XmlHandlers &handlers) const;

	/* Throws unless the text is a whole number up to most. */
	size_t number(std::string_view text, size_t most) const;

	Error damage(const std::string &detail) const;

	const std::string name;

  private:
	struct Part
	{
		int index;
		std::int64_t size;
	};

	void copy_to_file(Stream &in);
	std::shared_ptr<archive> open() const;
	const Part &find(const std::string &part) const;
	[[noreturn]] void fail(archive *zip) const;

	Bytes &bytes_;
	int descriptor_;
	std::shared_ptr<std::FILE> copy_;
	std::map<std::string, Part> parts_;
};

} // namespace queen::cli

#endif
