/*
 * seek_retention.cpp: what retention has taken from a replay, and queen.deleted_until. See seek_retention.h.
 *
 * Raises. Locks only tables, and works on a standby.
 */
#include "admin/seek_retention.h"

#include "log/catalog/partition_walk.h"
#include "log/segments/starts.h"
#include "server/calls/json_fields.h"
#include "server/rights/rights.h"
#include "server/settings.h"

namespace queen
{

/* When the newest deleted message was pushed, of the partitions that have lost this offset; DT_NOBEGIN if none has. */
static TimestampTz
deleted_until(const QueueRow *queue, int64 partition_id, int64 offset)
{
	TimestampTz until = DT_NOBEGIN;
	PartitionWalk walk;
	IndexScan starts;
	const auto add = [&](int64 id) {
		LogStart start;

		log_start_find(&starts, id, &start);
		if (start.offset > offset)
			until = Max(until, start.last_created_at);
	};

	index_scan_open(&starts, Table::log_starts, {start_col_partition_id + 1}, AccessShareLock);
	/* the log's own row stands for the partitions that have expired */
	add(partition_id != 0 ? partition_id : log_start_of_new(queue->log_id));
	if (partition_id == 0)
	{
		partition_walk_open(&walk, queue->log_id, 0, starts.snapshot);
		while (const PartitionRow *partition = partition_walk_next(&walk))
			add(partition->partition_id);
		partition_walk_close(&walk);
	}
	index_scan_close(&starts);
	return until;
}

void
refuse_gap(const QueueRow *queue, int64 partition_id, TimestampTz since, int64 offset)
{
	const TimestampTz until = deleted_until(queue, partition_id, offset);

	if (until != DT_NOBEGIN && until >= since)
		raise_wrong_state(
			errmsg("replay of queue \"%s\" would be incomplete", queue->name),
			errdetail("Retention has deleted messages that were pushed up to %s.", timestamptz_to_str(until)),
			errhint("Seek to a later time or offset. To replay what is left, pass allow_gap => true."));
}

void
warn_of_deleted(const QueueRow *queue, TimestampTz since)
{
	const TimestampTz until = deleted_until(queue, 0, 0);

	if (until != DT_NOBEGIN && until >= since)
		ereport(WARNING,
				(errmsg("replay of queue \"%s\" is incomplete", queue->name),
				 errdetail("Retention has deleted messages that were pushed up to %s.", timestamptz_to_str(until)),
				 errhint("To keep messages longer, raise the options completed_retention and retention.")));
}

/* queen.deleted_until(queue, partition, options) returns timestamptz */
SQL_FUNCTION(queen_deleted_until)
{
	PartitionRow partition = {};
	QueueRow queue;

	check_no_options(fcinfo);
	queue_get_log(setting_tenant(), queue_argument(fcinfo, Right::admin), "A work queue cannot be replayed.", &queue);
	if (!PG_ARGISNULL(1))
	{
		PartitionTable partitions;

		partition_table_open(&partitions, AccessShareLock);
		fcinfo->isnull = !partition_find(&partitions, queue.log_id, name_argument(fcinfo, 1, "partition"), &partition);
		partition_table_close(&partitions);
	}

	const TimestampTz until = fcinfo->isnull ? DT_NOBEGIN : deleted_until(&queue, partition.partition_id, 0);

	fcinfo->isnull = until == DT_NOBEGIN;
	return TimestampTzGetDatum(until);
}

} // namespace queen
