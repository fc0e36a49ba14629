/*
 * sample.h: the beginning of the input, from which its format is found out.
 */
#ifndef QUEEN_CLI_INPUT_SAMPLE_H
#define QUEEN_CLI_INPUT_SAMPLE_H

#include "input/messages.h"

namespace queen::cli
{

inline constexpr size_t sample_size = 1 << 18;

/* How long a reader in a hurry waits for a pipe to bring more. */
inline constexpr std::chrono::milliseconds hurried_patience(250);

/* It points into the stream's window, so it is valid until the stream is read again. */
struct Sample
{
	std::string_view text;				 /* whole lines in UTF-8, if the input has lines and is that */
	std::vector<std::string_view> lines; /* those that are not blank, without white space at their ends */
	std::string extension;				 /* of the file's name, in lower case and without that of a packer */
	bool is_encoding_known = false;
	bool is_workbook = false; /* then the rest is empty */
};

/* Sets the stream's encoding and line end. Throws for formats that cannot be read, such as Parquet. */
Sample take_sample(Stream &in, const ReadOptions &options);

} // namespace queen::cli

#endif
