/*
 * encoding.h: finding out how a file's text is encoded, and telling the user where it is not UTF-8.
 */
#ifndef QUEEN_CLI_INPUT_ENCODING_H
#define QUEEN_CLI_INPUT_ENCODING_H

#include "input/stream.h"

namespace queen::cli
{

/*
 * Makes the stream deliver UTF-8 without a byte order mark. A mark overrides wanted, which may be empty. Returns false if
 * UTF-8 is only assumed.
 */
bool choose_encoding(Stream &in, const std::string &wanted);

/* For a text that begins in that line and is not UTF-8. */
Error not_utf8(const Stream &in, std::int64_t line, std::string_view text);

} // namespace queen::cli

#endif
