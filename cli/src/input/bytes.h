/*
 * bytes.h: the bytes of a file or of standard input, unpacked if they are packed. Input of stream.h.
 */
#ifndef QUEEN_CLI_INPUT_BYTES_H
#define QUEEN_CLI_INPUT_BYTES_H

#include <chrono>
#include <cstdint>
#include <exception>
#include <memory>
#include <string>

struct archive;
struct z_stream_s;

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

	/* Waits until read has something to return, but no longer than that. Packed input counts as always ready. */
	bool is_ready_by(Moment deadline);

	std::string name;		   /* the path, or "standard input" */
	std::int64_t size = -1;	   /* of the file as it is stored; -1 for a pipe or a terminal */
	std::int64_t position = 0; /* how much of that has been read */

  private:
	size_t read_stored(char *to, size_t most);
	size_t read_gzip(char *to, size_t most);
	void look_for_packing();
	[[noreturn]] void throw_damaged(const char *why);

	int descriptor_ = 0;
	bool may_be_packed_;
	bool has_ended_ = false;
	std::string first_; /* read to tell the packing, and not yet passed on */
	const char *packing_ = nullptr;
	std::string block_;
	std::exception_ptr failure_; /* which must not pass through libarchive */
	std::unique_ptr<archive, int (*)(archive *)> archive_;
	std::shared_ptr<z_stream_s> gzip_;
};

} // namespace queen::cli

#endif
