/*
 * dropped.h: deferred deletion of dropped and purged logs, and of expired partitions. README.md explains why it waits.
 */
#ifndef QUEEN_UPKEEP_DROPPED_H
#define QUEEN_UPKEEP_DROPPED_H

#include "log/catalog/partitions.h"
#include "log/segments/starts.h"
#include "queue/queues.h"
#include "server/memory/containers.h"
#include "server/pg.h"

namespace queen
{

/*
 * Make partitions that are created in the log from now on begin at this offset or later (log_start_of_new). Holds that
 * row's lock to the end of the transaction. Returns false if the lock times out.
 * deleted_until is the time of the newest message that an expiring partition had.
 */
bool log_start_raise(int64 log_id, int64 offset, TimestampTz deleted_until = DT_NOBEGIN);

/* Record for deletion a log that gets no more pushes. with_queue is true for a drop, false for a purge. */
void dropped_file_log(const QueueRow *queue, bool with_queue);

struct DroppedLog
{
	int64 log_id;
	int64 queue_id; /* 0 after a purge */
};

/* The former logs of a name that await deletion. */
LocalArray<DroppedLog> dropped_logs_of(const pg_uuid_t *tenant, const char *queue);

/*
 * Delete a partition if it has no segment and no key, and was last used before a time. If so, returns true and holds
 * its lock to the end of the transaction. start was read without the lock.
 */
bool partition_expire(const PartitionRow *partition, const LogStart *start, TimestampTz unused);

/*
 * A repair: record for deletion a partition that has no row, or whose log has no queue. Returns false if it has a
 * segment or its lock times out; otherwise holds the lock to the end of the transaction.
 */
bool partition_file_orphan(int64 partition_id);

/*
 * One bounded step of the deletion; commit after it. Never waits. Returns false if nothing is left, or the rest has to
 * wait. The arguments are the position of the pass: 0 at its start, and advanced here.
 */
bool dropped_step(int64 *dropped_id, int64 *next_partition);

} // namespace queen

#endif
