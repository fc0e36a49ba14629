/*
 * unpacker.h: gzip, bzip2, xz and zstd behind one interface.
 *
 * libarchive has filters for them, but ignores the checksum of gzip, takes a damaged second stream of bzip2 for the end
 * of the file, and holds data back until its buffer is full.
 */
#ifndef QUEEN_CLI_INPUT_UNPACKER_H
#define QUEEN_CLI_INPUT_UNPACKER_H

#include <memory>
#include <span>
#include <string_view>

namespace queen::cli
{

/* Of one stream. A file may have several. */
class Unpacker
{
  public:
	enum class State
	{
		running,
		ended,
		damaged,
	};

	Unpacker() = default;
	Unpacker(const Unpacker &) = delete;
	Unpacker &operator=(const Unpacker &) = delete;
	virtual ~Unpacker() = default;

	/* Advances both spans past what it has used. */
	virtual State step(std::span<char> &in, std::span<char> &out) = 0;
};

struct Packing
{
	const char *name;
	std::string_view magic; /* "?" is any byte */
	std::unique_ptr<Unpacker> (*begin)();
};

/* The first one whose magic agrees with these bytes as far as both go, or null. */
const Packing *find_packing(std::string_view start);

} // namespace queen::cli

#endif
