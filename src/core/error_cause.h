/*
 * error_cause.h: what errors of one cause have in common: the line that says what went wrong, with a question mark for
 * each part that varies.
 *
 * This is a heuristic for people who read dead letters. Nothing stores its results, so it may be improved.
 */
#ifndef QUEEN_CORE_ERROR_CAUSE_H
#define QUEEN_CORE_ERROR_CAUSE_H

#include <cstddef>
#include <string_view>

namespace queen::core
{

/* Only the start of an error is read, so that a long one costs no more. */
inline constexpr std::size_t error_bytes_read = 64 * 1024;

struct ErrorCause
{
	static constexpr std::size_t capacity = 300;

	std::size_t size; /* 0 if the error is blank */
	char data[capacity];
};

/* Bytes above 127 count as letters. The result may end within a multibyte character. */
ErrorCause error_cause(std::string_view error);

} // namespace queen::core

#endif
