/*
 * error_class.h: the part of an error that a program has chosen, and that therefore quotes no message.
 */
#ifndef QUEEN_CORE_ERROR_CLASS_H
#define QUEEN_CORE_ERROR_CLASS_H

#include <cstddef>
#include <string_view>

namespace queen::core
{

inline constexpr std::size_t max_error_class_size = 95;

/*
 * The exception's name, "SQLSTATE: 23505", "HTTP status 503" or "exit status 1". Empty in doubt, since the first word of
 * an error may well be a person's name. The result is a part of the error, in ASCII.
 */
std::string_view error_class(std::string_view error);

} // namespace queen::core

#endif
