/*
 * headers.h: the headers of a message that is about to be stored.
 */
#ifndef QUEEN_MESSAGE_HEADERS_H
#define QUEEN_MESSAGE_HEADERS_H

#include "server/pg.h"

namespace queen
{

inline constexpr const char *key_header = "queen_key";

/* The headers argument: an object, or null when it is absent. 22023. */
Jsonb *headers_argument(FunctionCallInfo fcinfo, int argno);

/* Add queen.traceparent and queen.tracestate to the headers, which may be null, unless they have a traceparent. */
Jsonb *headers_traced(Jsonb *headers);

} // namespace queen

#endif
