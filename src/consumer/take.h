/*
 * take.h: taking a worker's deliveries from queues of both kinds. Raises, but never waits for a row.
 */
#ifndef QUEEN_CONSUMER_TAKE_H
#define QUEEN_CONSUMER_TAKE_H

#include "consumer/laps.h"
#include "consumer/report.h"

namespace queen
{

struct WorkerTake : Laps
{
	WorkerDeliveries deliveries;
	int64 batch_size;		/* of a partition's lease */
	int64 max_messages;		/* of all those */
	Reported reported;		/* in this transaction */
	bool lacks_defaults[2]; /* by QueueKind: it has taken from a queue or group that has none of a library */
};

/* Take up to take->most deliveries. */
void worker_take(WorkerTake *take);

/* Is another take likely to find something? */
inline bool
worker_take_left_more(const WorkerTake *take)
{
	return (take->count > 0 && take->count == take->most) || take->alone || take->must_commit || take->passed;
}

} // namespace queen

#endif
