/*
 * headers.h: the headers of a message that is about to be stored.
 */
#ifndef QUEEN_MESSAGE_HEADERS_H
#define QUEEN_MESSAGE_HEADERS_H

#include "server/calls/errors.h"

namespace queen
{

inline constexpr const char *key_header = "queen_key";
inline constexpr const char *producer_header = "queen_producer";

/* With it, a job overrides its queue's max_delivery_attempts. */
inline constexpr const char *max_attempts_header = "queen_max_attempts";

/* Lists the results that must end with the job, if no worker can say how. */
inline constexpr const char *results_header = "queen_results";

/* The headers argument: an object, or null when it is absent. 22023. */
Jsonb *headers_argument(FunctionCallInfo fcinfo, int argno);

/* Add queen.traceparent and queen.tracestate to the headers, which may be null, unless they have a traceparent. */
Jsonb *headers_traced(Jsonb *headers);

/* What a job's arguments add to its headers. Members that are 0 add nothing. */
struct OwnHeaders
{
	Name key;
	Name type;
	int32 max_attempts;
	bool is_traced; /* as by headers_traced */
};

/* The given headers, which may be null, with those. queen_producer names the role, or is removed if that is invalid. */
Jsonb *headers_build(Jsonb *given, const OwnHeaders &own, Oid producer);

/*
 * For a push, what job_admit does for a job: queen_producer names the current role if the queue records it, and is
 * otherwise removed. So is queen_results, unless the role may write all of those. Call it before checking the size.
 */
Jsonb *headers_with_producer(Jsonb *headers, bool record_producer);

/*
 * New headers for a stored job. Ours hold such things as its key, so they stay as they were in before, which may be null.
 * Only the type can be set.
 */
Jsonb *headers_replace(Jsonb *before, Jsonb *given);

} // namespace queen

#endif
