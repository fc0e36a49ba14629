/*
 * traceparent.h: validates a W3C Trace Context traceparent value.
 */
#ifndef QUEEN_CORE_TRACEPARENT_H
#define QUEEN_CORE_TRACEPARENT_H

#include <string_view>

namespace queen::core
{

/* Accepts version-trace-parent-flags in lowercase hex, except version ff and an all-zero trace or parent. */
bool is_traceparent(std::string_view value) noexcept;

} // namespace queen::core

#endif
