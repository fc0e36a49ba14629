/*
 * headers.h: the headers of a message that is about to be stored.
 */
#ifndef QUEEN_MESSAGE_HEADERS_H
#define QUEEN_MESSAGE_HEADERS_H

#include "server/pg.h"

namespace queen
{

inline constexpr const char *key_header = "queen_key";
inline constexpr const char *producer_header = "queen_producer";

/* Lists the results that must end with the job, if no worker can say how. */
inline constexpr const char *results_header = "queen_results";

/* The headers argument: an object, or null when it is absent. 22023. */
Jsonb *headers_argument(FunctionCallInfo fcinfo, int argno);

/* Add queen.traceparent and queen.tracestate to the headers, which may be null, unless they have a traceparent. */
Jsonb *headers_traced(Jsonb *headers);

/*
 * The headers, which may be null, without a queen_producer of the caller's, and with the current role as that if the
 * queue records it (false for a queue that does not exist). They also lose queen_results unless the role may write all
 * of those. Every function that takes a message from its caller must
 * call this, also for a timer or rule, and before it checks the size. What only moves a stored message must not.
 */
Jsonb *headers_with_producer(Jsonb *headers, bool record_producer);

/*
 * New headers for a stored job. Ours hold such things as its key, so they stay as they were in before, which may be null.
 * Only the type can be set.
 */
Jsonb *headers_replace(Jsonb *before, Jsonb *given);

} // namespace queen

#endif
