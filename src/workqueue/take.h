/*
 * take.h: taking messages from a work queue. Both functions raise; neither waits for a row.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_H
#define QUEEN_WORKQUEUE_TAKE_H

#include "queue/queues.h"
#include "workqueue/message_rows.h"

namespace queen
{

struct TakeResult
{
	int64 count = 0;
	bool must_commit = false;	  /* commit, then call again: messages were buried or moved */
	TimestampTz until = DT_NOEND; /* when the next hidden message that was seen becomes available */
};

/* Hide up to most messages for visibility microseconds, and add them to fcinfo's result, a set of queen.delivery. */
TakeResult take_messages(FunctionCallInfo fcinfo, const QueueRow *queue, int64 most, int64 visibility);

/* Would take_messages take or bury anything? If not, sets *until as in TakeResult. */
bool take_has_work(const QueueRow *queue, TimestampTz *until);

} // namespace queen

#endif
