/*
 * side_line.h: where redeliveries wait that rates do not count. See "Rates that count jobs" in README.md.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_SIDE_LINE_H
#define QUEEN_WORKQUEUE_TAKE_SIDE_LINE_H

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

/* Take the jobs of one priority from the side line. Raises. */
void side_line_take(Take *take, int16 priority);

} // namespace queen

#endif
