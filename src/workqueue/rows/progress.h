/*
 * progress.h: how far a running job is, in its header queen_progress. Raises.
 *
 * A heartbeat rewrites the job's row anyway, and whatever shows, moves or erases a job does so with its headers.
 */
#ifndef QUEEN_WORKQUEUE_ROWS_PROGRESS_H
#define QUEEN_WORKQUEUE_ROWS_PROGRESS_H

#include "workqueue/rows/message_rows.h"

namespace queen
{

/* Check what a worker reports (22023), and return the JSON to store, with the time. */
const char *progress_checked(Jsonb *reported);

void progress_set(MessageRow *row, const char *progress);

/* When it was reported, or DT_NOBEGIN. */
TimestampTz progress_reported_at(const MessageRow *row);

} // namespace queen

#endif
