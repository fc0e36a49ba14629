/*
 * dispatch.h: serving a pop from its group's ring, from the partition it names, or by a walk over the tables.
 */
#ifndef QUEEN_LOG_POP_DISPATCH_H
#define QUEEN_LOG_POP_DISPATCH_H

#include "hotlist/xact_notes.h"
#include "log/pop/claim.h"

namespace queen
{

inline constexpr int64 max_pop_messages = 100000;
inline constexpr int64 max_pop_partitions = 1000;

/* What a pop may take. */
struct ServeLimits
{
	int64 messages;
	int64 partitions;
	const Name *partition;				/* the only one, or null */
	LocalArray<core::LeaseToken> acked; /* by this call, unless drained */
};

/*
 * Claim candidates, putting messages into sink, until a limit is reached or none is left. Returns false if no message
 * was delivered, buried or skipped; *until is then the earliest time at which a candidate may have some.
 */
bool serve(const ClaimRequest *request, const ServeLimits *limits, const PopSink *sink, core::hotlist::Micros *until);

/* When to retry a candidate that had nothing; `never` if that is unknown. */
core::hotlist::Micros candidate_until(const Candidate *candidate);

/*
 * Find or create a group's ring. Returns false, and why, if the tables must be used. No ring is created while this
 * transaction's changes to the queue or group may still be rolled back.
 */
bool group_ring(const QueueRow *queue, const GroupRow *group, ServedRing *served, Fallback *why);

} // namespace queen

#endif
