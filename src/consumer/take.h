/*
 * take.h: taking a worker's deliveries from queues of both kinds. Raises, but never waits for a row.
 */
#ifndef QUEEN_CONSUMER_TAKE_H
#define QUEEN_CONSUMER_TAKE_H

#include "consumer/laps.h"
#include "consumer/report.h"
#include "consumer/source_limits.h"

namespace queen
{

struct TakeFailure
{
	const SetMember *member;
	int sqlerrcode;
	char *message;
};

/* The laps count slots, and then messages that are taken ahead of those. */
struct WorkerTake : Laps
{
	WorkerDeliveries deliveries;
	int64 slots;
	int64 ahead;
	SourceLimits limits;
	int64 max_messages; /* of all partitions' leases */
	bool is_careful;	/* an error fails only its queue */
	Reported reported;	/* in this transaction */
	bool takes_ahead;	/* in these laps */

	/* results */
	bool is_full;			/* it has taken all that the worker had room for */
	bool has_full_queue;	/* the same for a queue with a limit */
	bool lacks_defaults[2]; /* by QueueKind: it has taken from a queue or group that has none of a library */
	LocalArray<TakeFailure> failures;
};

/* Fill the slots, and take ahead. */
void worker_take(WorkerTake *take);

/* The same for an admin's test, which also gets what its transaction has pushed. Waits for other tests of its logs. */
void worker_take_for_test(WorkerTake *take);

/* Is another take likely to find something? */
inline bool
worker_take_left_more(const WorkerTake *take)
{
	return take->is_full || take->alone || take->must_commit || take->passed;
}

} // namespace queen

#endif
