/*
 * bytes.h: the bytes of a file or of standard input, unpacked if they are packed. Input of stream.h.
 */
#ifndef QUEEN_CLI_INPUT_BYTES_H
#define QUEEN_CLI_INPUT_BYTES_H

#include <chrono>
#include <cstdint>
#include <memory>
#include <string>

#include "base/error.h"
#include "input/unpacker.h"

namespace queen::cli
{

using Moment = std::chrono::steady_clock::time_point;

enum class Unpack
{
	yes, /* gzip, bzip2, xz and zstd, which their first bytes tell */
	no,
};

class Bytes
{
  public:
	/* "-" is standard input. */
	Bytes(const std::string &path, Unpack unpack);
	Bytes(const Bytes &) = delete;
	Bytes &operator=(const Bytes &) = delete;
	~Bytes();

	/* Waits for at least one byte; 0 at the end. Throws Interrupted, and Error for a damaged or truncated archive. */
	size_t read(char *to, size_t most);

	/* Waits until read has something to return, but no longer than that. */
	bool is_ready_by(Moment deadline);

	/* For a reader that must seek; -1 unless this is a regular file that is not packed. */
	int seekable_descriptor() const;

	std::string name;		   /* the path, or "standard input" */
	std::int64_t size = -1;	   /* of the file as it is stored; -1 for a pipe or a terminal */
	std::int64_t position = 0; /* how much of that has been read */

  private:
	size_t read_stored(char *to, size_t most);
	void look_for_packing();
	bool unpack_by(Moment deadline);
	bool is_stored_ready_by(Moment deadline) const;
	Error damage() const;

	int descriptor_ = 0;
	bool may_be_packed_;
	bool has_ended_ = false;
	std::string first_; /* read to tell the packing, and not yet passed on */
	const Packing *packing_ = nullptr;
	std::unique_ptr<Unpacker> unpacker_; /* null between two streams */
	std::string packed_block_;
	std::string unpacked_block_;
	std::span<char> packed_; /* what is left of those */
	std::string_view unpacked_;
	bool may_have_output_ = false; /* the unpacker, without more input */
};

} // namespace queen::cli

#endif
