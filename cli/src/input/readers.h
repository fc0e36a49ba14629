/*
 * readers.h: the readers among which messages.cpp chooses, and the beginning of the input by which it does.
 */
#ifndef QUEEN_CLI_INPUT_READERS_H
#define QUEEN_CLI_INPUT_READERS_H

#include "input/messages.h"

namespace queen::cli
{

/* It points into the stream's window, so it is valid until the stream is read again. */
struct Sample
{
	std::string_view text;				 /* whole lines in UTF-8, if the input has lines and is that */
	std::vector<std::string_view> lines; /* those that are not blank, without white space at their ends */
	std::string extension;				 /* of the file's name, in lower case and without that of a packer */
};

/* Sets the stream's encoding and line end. Throws for formats that cannot be read, such as Parquet. */
Sample take_sample(Stream &in, const ReadOptions &options);

bool looks_like_json(const Sample &sample);
void read_json(Reading &reading, const Sample &sample);

/* Throws if the input may as well be lines of text. */
bool looks_like_csv(const Reading &reading, const Sample &sample);
void read_csv(Reading &reading, const Sample &sample);

/* Nothing must have been read from the stream. */
void read_workbook(Reading &reading);

/* The text of workbook.py; see assets.mk. */
extern const char workbook_script[];

} // namespace queen::cli

#endif
