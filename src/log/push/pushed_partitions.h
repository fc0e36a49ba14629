/*
 * pushed_partitions.h: the partitions to which this transaction has appended, which it announces when it ends.
 */
#ifndef QUEEN_LOG_PUSH_PUSHED_PARTITIONS_H
#define QUEEN_LOG_PUSH_PUSHED_PARTITIONS_H

#include "server/pg.h"

namespace queen
{

/* Call before appending a segment, so that pushed_partitions_note cannot fail. Raises for memory. */
void pushed_partitions_reserve();

/* Record an append. install_id is own_install_id(); channel is the one to notify, or 0. Never raises. */
void pushed_partitions_note(Oid install_id, int64 queue_id, int64 partition_id, uint32 messages, TimestampTz created_at,
							uint64 channel);

/*
 * The transaction has ended or is prepared: tell the hot-list and waiting consumers, even after a rollback, which
 * unblocks the messages after ours. If it stays (committed or prepared), tell the push feed, too. Never raises or
 * allocates.
 */
void pushed_partitions_tell(bool stays);

} // namespace queen

#endif
