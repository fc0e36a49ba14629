/*
 * output_file.h: a file that gets its name only once it is complete and on disk.
 */
#ifndef QUEEN_CLI_TRANSFER_OUTPUT_FILE_H
#define QUEEN_CLI_TRANSFER_OUTPUT_FILE_H

#include <filesystem>
#include <string>
#include <string_view>

#include "worker/system.h"

namespace queen::cli
{

/* A name that ends in .gz, .zst, .xz or .bz2 is piped through its program. A device or a named pipe is written in place. Throws Error. */
class OutputFile
{
  public:
	explicit OutputFile(std::string name);
	OutputFile(const OutputFile &) = delete;
	OutputFile &operator=(const OutputFile &) = delete;

	/* Removes what was written, unless it was finished. */
	~OutputFile();

	void write(std::string_view bytes);
	void finish();

  private:
	void open();
	void begin_packing();
	bool end_packing();
	void discard();
	[[noreturn]] void fail(const char *action, int error) const;

	std::string name_;
	std::filesystem::path target_; /* the name with its links resolved */
	std::string temporary_;		   /* empty if it is written in place */
	Descriptor file_;
	Descriptor pipe_; /* to the packer */
	pid_t packer_ = 0;
};

} // namespace queen::cli

#endif
