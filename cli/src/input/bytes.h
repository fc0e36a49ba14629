/*
 * bytes.h: the bytes of a file or of standard input, unpacked if they are packed. Input of stream.h.
 */
#ifndef QUEEN_CLI_INPUT_BYTES_H
#define QUEEN_CLI_INPUT_BYTES_H

#include <sys/types.h>

#include <chrono>
#include <cstdint>
#include <string>
#include <vector>

#include "base/error.h"

namespace queen::cli
{

using Moment = std::chrono::steady_clock::time_point;

enum class Unpack
{
	yes, /* with the programs gzip, bzip2, xz and zstd, chosen by the first bytes */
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

	/* Waits for at least one byte; 0 at the end. Throws Interrupted, and Error if a program has failed. */
	size_t read(char *to, size_t most);

	/* Waits until read has something to return, but no longer than that. */
	bool is_ready_by(Moment deadline) const;

	/* Call these two before read. In a magic number, "?" is any byte. */
	bool starts_with(std::string_view magic);
	void pipe_through(const std::vector<std::string> &command, const std::string &package);

	std::string name;		   /* the path, or "standard input" */
	std::int64_t size = -1;	   /* of the file as it is stored; -1 for a pipe or a terminal */
	std::int64_t position = 0; /* how much of that has been read */
	std::string ahead;		   /* what read returns before it reads on */

  private:
	struct Program
	{
		std::string name;
		pid_t pid;
		int complaints; /* its standard error */
	};

	size_t read_descriptor(char *to, size_t most);
	void unpack();
	void spawn(const std::vector<std::string> &command, const std::string &package, std::string_view prefix);
	void await_programs();

	std::vector<int> descriptors_; /* the file's, and then the output of each program */
	std::vector<Program> programs_;
	bool may_be_packed_;
	bool has_ended_ = false;
};

} // namespace queen::cli

#endif
