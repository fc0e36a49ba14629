/*
 * error_text.h: turns what a handler has written into an error whose first line says what went wrong, since lists, causes
 * and alerts go by that line.
 */
#ifndef QUEEN_CLI_WORKER_ERROR_TEXT_H
#define QUEEN_CLI_WORKER_ERROR_TEXT_H

#include <string>
#include <string_view>

namespace queen::cli
{

/* So much of the end of standard error is searched. The 1,024 frames that Java prints fit. */
inline constexpr size_t searched_error_output = 256 * 1024;

/* Both return a text to follow the status: it is empty, or begins with a colon. */
std::string quote_error_output(std::string_view output);
std::string quote_response(std::string_view body);

} // namespace queen::cli

#endif
