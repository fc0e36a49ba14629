/*
 * progress.h: how far a running job is, in its headers queen_progress and queen_interruptions. Raises.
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

/* The header queen_interruptions counts how often in a row a job was stopped before it got anywhere. */
int32 interruptions_of(const MessageRow *row);
void interruptions_add(MessageRow *row);

/* Returns whether the row has changed. */
bool interruptions_forget(MessageRow *row);

} // namespace queen

#endif
