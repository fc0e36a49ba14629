/*
 * source_limits.h: the option "limits" of a worker's call, which says how much it can take of single queues. Raises.
 */
#ifndef QUEEN_CONSUMER_SOURCE_LIMITS_H
#define QUEEN_CONSUMER_SOURCE_LIMITS_H

#include "consumer/queue_set.h"

namespace queen
{

struct SourceLimit
{
	std::string_view queue;
	std::string_view group;
	int64 slots;			 /* that it may still fill */
	int64 per_slot;			 /* deliveries that share a slot */
	int64 batch_size;		 /* of a partition's lease */
	int64 messages_per_slot; /* of a log */
};

struct SourceLimits
{
	LocalArray<SourceLimit> named; /* sorted */
	SourceLimit others;

	void read(Jsonb *given, int64 batch_size);
	SourceLimit *of(const SetMember *member);

	/* Remove the queues without a free slot from the arguments queues and consumer_groups. Returns whether there are any. */
	bool leave_out_full(NullableDatum *queues, NullableDatum *groups);
};

} // namespace queen

#endif
