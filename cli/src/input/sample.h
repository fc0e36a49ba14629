/*
 * sample.h: the beginning of the input, from which its format is found out.
 */
#ifndef QUEEN_CLI_INPUT_SAMPLE_H
#define QUEEN_CLI_INPUT_SAMPLE_H

#include "input/messages.h"

namespace queen::cli
{

/* How long a reader in a hurry waits for a pipe to bring more. */
inline constexpr std::chrono::milliseconds hurried_patience(250);

/* It points into the stream's window, so it is valid until the stream is read again. */
struct Sample
{
	std::string_view text;				 /* whole lines in UTF-8, if the input has lines and is that */
	std::vector<std::string_view> lines; /* those that are not blank, without white space at their ends */
	std::string extension;				 /* of the file's name, in lower case and without that of a packer */
};

/* Sets the stream's encoding and line end. Throws for formats that are not text, such as a workbook. */
Sample take_sample(Stream &in, const ReadOptions &options);

} // namespace queen::cli

#endif
