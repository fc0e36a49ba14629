/*
 * output_file.h: a file that gets its name only once it is complete and on disk.
 */
#ifndef QUEEN_CLI_TRANSFER_OUTPUT_FILE_H
#define QUEEN_CLI_TRANSFER_OUTPUT_FILE_H

#include <memory>
#include <string>
#include <string_view>

struct archive;

namespace queen::cli
{

/* A name that ends in .gz, .zst, .xz or .bz2 is packed. A device or a named pipe is written in place. Throws Error. */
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
	void discard();
	[[noreturn]] void fail(const char *action, int error) const;

	std::string name_;
	std::string target_;	/* the name with its links resolved */
	std::string temporary_; /* empty if it is written in place */
	int descriptor_ = -1;
	archive *archive_ = nullptr;
};

} // namespace queen::cli

#endif
