/*
 * traceparent.h: the two headers of W3C Trace Context.
 *
 * They come from requests, so bad ones are no error. Both functions rewrite a value in place to what is to be sent on,
 * and return its length, which never grows. 0 means that nothing is.
 */
#ifndef QUEEN_CORE_TRACEPARENT_H
#define QUEEN_CORE_TRACEPARENT_H

#include <cstddef>
#include <span>

namespace queen::core
{

/* A later version becomes version 00, without the fields and flags that this one does not know. */
std::size_t normalize_traceparent(std::span<char> value) noexcept;

/* Removes blanks and empty members. Whole members are dropped to fit the standard's 32 members and 512 bytes. */
std::size_t normalize_tracestate(std::span<char> value) noexcept;

} // namespace queen::core

#endif
