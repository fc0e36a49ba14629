/*
 * window.h: a message waits for window_buffer only once. Retries, and the messages behind them, do not wait again.
 *
 * Raises. Takes no lock but the table's.
 */
#ifndef QUEEN_LOG_POP_WINDOW_H
#define QUEEN_LOG_POP_WINDOW_H

#include "log/segments/cursors.h"
#include "log/segments/log_reader.h"
#include "queue/queues.h"

namespace queen
{

/* Has the cursor's head left its window before? */
inline bool
window_has_ended(const Cursor *cursor, int64 head)
{
	return cursor->attempt_offset > cursor->committed || cursor->delivered_to >= head;
}

/*
 * If messages follow the cursor, let the next batch start at once. They may have been given back uncounted, and so look
 * new: the cursor now names the first of them, with no attempts.
 */
inline void
window_end(const QueueRow *queue, int64 partition_id, Cursor *cursor)
{
	SegmentTable segments;

	Assert(!cursor->leased);
	if (queue->options.window_buffer == 0 || window_has_ended(cursor, cursor->committed + 1))
		return;
	segment_table_open(&segments);
	if (!log_surely_empty_after(&segments, partition_id, cursor->committed))
	{
		cursor->attempt_offset = cursor->committed + 1;
		cursor->attempts = 0;
	}
	segment_table_close(&segments);
}

} // namespace queen

#endif
