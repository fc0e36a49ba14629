/*
 * take_state.h: the state of one call that takes messages. Never raises.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_TAKE_STATE_H
#define QUEEN_WORKQUEUE_TAKE_TAKE_STATE_H

#include "workqueue/take/key_rotation.h"
#include "workqueue/take/take.h"

namespace queen
{

/* The new jobs that a redelivery lets go first. */
struct Yield
{
	int64 jobs;
	TimestampTz enqueued_by;
};

enum class Yielded
{
	no,
	now, /* the new jobs are being taken */
	yes,
	in_vain, /* no new job was delivered */
};

struct Take
{
	FunctionCallInfo fcinfo; /* receives the deliveries */
	const QueueRow *queue;
	int64 max_messages;
	int64 visibility;
	TakeMode mode;
	bool look_only;			  /* it only finds out whether there is work: it writes no row, and has no fcinfo */
	WorkerDeliveries *worker; /* receives the deliveries in place of fcinfo */
	int64 turn_length = 1;
	bool walks; /* one walk may serve the turns of many keys */
	bool moves; /* first deliveries are written as moves */
	TimestampTz now = GetCurrentTimestamp();
	TakeResult taken;
	MessageTable messages;
	int16 shard; /* of this process */
	int64 burials;
	PassedBy passed = passed_none;
	const PassedBy *chosen; /* while the call tries a message that was skipped */
	Yield yield;			/* after RowOutcome::yields */
	Yielded yielded;		/* of the redelivery that is being taken */
	Admission admission;
	bool at_limit;	/* of the whole queue */
	bool past_rate; /* the queue's rate is used up, and the call goes on for the jobs that it does not count */
	int set_aside;	/* due jobs that were lined up after a refusal */
	int side_vain;	/* rows of the side line that its scans could not deliver */
	MemoryContext per_row;
	KeyRotation *rotation;			 /* while retries are collected for it */
	KeyRotation *turns;				 /* while its keys take turns */
	bool unsearched[priority_count]; /* keys were skipped that may have messages */
};

inline bool
is_done(const Take *take)
{
	return take->taken.alone || take->at_limit || take->taken.count == take->max_messages ||
		   worker_deliveries_are_full(take->worker);
}

inline bool
has_delivered(const Take *take)
{
	return take->mode == TakeMode::after_others || take->taken.count > 0 ||
		   (take->worker != nullptr && take->worker->count > 0);
}

/* There may be work at this time, even if nobody wakes the caller. */
inline void
look_again_at(Take *take, TimestampTz at)
{
	take->taken.until = Min(take->taken.until, at);
}

} // namespace queen

#endif
