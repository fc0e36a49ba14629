/*
 * folder.h: the folder of queen dev, which only its owner can enter, and only one process uses at a time.
 */
#ifndef QUEEN_CLI_DEV_FOLDER_H
#define QUEEN_CLI_DEV_FOLDER_H

#include <filesystem>
#include <string>
#include <vector>

#include "worker/system.h"

namespace queen::cli::dev
{

namespace fs = std::filesystem;

/* Empty if the file cannot be read. */
std::vector<std::string> lines_of(const fs::path &file);
std::string first_line_of(const fs::path &file);

class Folder
{
  public:
	/* Creates it if need be, and waits for what an earlier run has left running. Throws Error. */
	explicit Folder(const std::string &name);

	/* Replaces a file atomically and durably. */
	void write(const char *file, const std::string &line) const;

	/* For Child: the next run waits until every process that has inherited it has ended. */
	int
	descriptor() const
	{
		return descriptor_.get();
	}

	const fs::path path;

  private:
	Descriptor descriptor_;
	Descriptor lock_;
};

} // namespace queen::cli::dev

#endif
