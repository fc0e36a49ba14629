/*
 * seek_retention.h: telling that a replay reaches into what retention has deleted. All functions raise.
 */
#ifndef QUEEN_ADMIN_SEEK_RETENTION_H
#define QUEEN_ADMIN_SEEK_RETENTION_H

#include "queue/queues.h"

namespace queen
{

/* Raise 55000 if messages since that time and offset are gone, in one partition or, if that is 0, in any. */
void refuse_gap(const QueueRow *queue, int64 partition_id, TimestampTz since, int64 offset);

/* For a new group: warn if messages since its start are gone. */
void warn_of_deleted(const QueueRow *queue, TimestampTz since);

} // namespace queen

#endif
