/*
 * take.h: taking messages from a work queue. The functions raise, but never wait for a row.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_TAKE_H
#define QUEEN_WORKQUEUE_TAKE_TAKE_H

#include "message/worker_deliveries.h"
#include "queue/queues.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

/* The most that a call may ask for. */
inline constexpr int64 max_dequeue_messages = 10000;

struct TakeResult
{
	int64 count = 0;
	bool must_commit = false;	  /* commit, then call again: messages were buried or moved */
	TimestampTz until = DT_NOEND; /* when the next hidden message that was seen becomes available */
	bool alone = false;			  /* the call must do nothing after its last delivery or burial */
	bool passed = false;		  /* a message was skipped that must be delivered alone */
};

/* What is special about a call. */
enum class TakeMode
{
	plain,
	after_others, /* it has delivered messages of another queue */
	bulk,		  /* unless the queue has limits, it may move rows, and give a key several messages in its turn */
};

/*
 * Hide up to max_messages for visibility microseconds, and add them to fcinfo's result (delivery_rows.h).
 */
TakeResult take_messages(FunctionCallInfo fcinfo, const QueueRow *queue, int64 max_messages, int64 visibility,
						 TakeMode mode = TakeMode::plain);

/* The same for the workers' protocol, in bulk. */
TakeResult take_for_worker(WorkerDeliveries *worker, const QueueRow *queue, int64 max_messages);

/* Would take_messages take or bury anything? If not, sets *until as in TakeResult. */
bool take_has_work(const QueueRow *queue, TimestampTz *until);

} // namespace queen

#endif
