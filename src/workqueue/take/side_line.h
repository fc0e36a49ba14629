/*
 * side_line.h: where redeliveries wait that rates do not count. See "Rates that count jobs" in README.md.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_SIDE_LINE_H
#define QUEEN_WORKQUEUE_TAKE_SIDE_LINE_H

#include "server/memory/containers.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

struct Take;

inline bool
rates_count_jobs(const QueueRow *queue)
{
	return queue->options.rate_counts == RateCounts::jobs;
}

/* Do the queue's rates neither count nor delay the job's next delivery? */
inline bool
job_is_past_rates(const QueueRow *queue, const MessageRow *row)
{
	return rates_count_jobs(queue) && row->attempts + row->returns.uncounted > 0 &&
		   (row->in_flight || row->order >= side_line_orders);
}

/* An order behind the key's other jobs in the side line. Raises. */
int64 side_line_draw_order(int64 key);

/* The first order after the section that has this one. */
int64 side_line_next_section(int64 order);

/* What the turns of one priority know of its side line. side_turns_end must follow side_turns_begin. */
struct SideTurns
{
	struct Section
	{
		int64 key;
		int64 from = side_line_orders; /* this call has taken or passed the key's earlier rows */
	};

	LocalHash<Section> sections; /* created only if the side line has rows */
	int16 priority;
};

/* These and the following functions raise. */
void side_turns_begin(Take *take, SideTurns *side, int16 priority);
void side_turns_end(SideTurns *side);

/* Take a key's jobs from the side line, until the call has most. Without all, only those that go first this time. */
void side_turns_take(Take *take, SideTurns *side, int64 key, int64 most, bool all);

/* If a rate keeps keys from their turns, take their jobs of one priority from the side line. */
void side_line_take(Take *take, int16 priority);

/* If side_line_take has given up and the call has nothing to return, search with more patience. */
void side_line_search(Take *take);

} // namespace queen

#endif
