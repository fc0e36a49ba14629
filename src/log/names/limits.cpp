/*
 * limits.cpp: queen.max_queues and queen.max_groups. See limits.h.
 *
 * Raises. Locks: the tables, for reading. Runs in backends and workers.
 */
#include "log/names/limits.h"

#include "log/names/groups.h"
#include "server/settings.h"

namespace queen
{

static void
check_limit(int64 count, int limit, const char *reached, const char *setting)
{
	if (count >= limit)
		ereport(ERROR, (errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED), errmsg("%s", reached),
						errdetail("The maximum is %d.", limit),
						errhint("Remove one that is not needed, or have a superuser increase \"%s\".", setting)));
}

int64
count_queues(const pg_uuid_t *tenant)
{
	QueueTable queues;
	IndexScan scan;
	int64 count = 0;

	queue_table_open(&queues, AccessShareLock);
	index_scan_open(&scan, queues.table, queues.by_name);
	index_scan_start(&scan, {tenant});
	while (index_scan_next(&scan))
		count++;
	index_scan_close(&scan);
	queue_table_close(&queues);
	return count;
}

void
check_queue_limit(const pg_uuid_t *tenant, Name queue)
{
	QueueTable queues;
	QueueRow row;
	bool found;

	if (setting_max_queues == 0 || MyBackendType == B_BG_WORKER)
		return;
	queue_table_open(&queues, AccessShareLock);
	found = queue_find(&queues, tenant, queue, &row);
	queue_table_close(&queues);
	if (!found)
		check_limit(count_queues(tenant), setting_max_queues, "the tenant has reached its maximum number of queues",
					"queen.max_queues");
}

void
reserve_queue(const pg_uuid_t *tenant, Name queue, QueueKind kind)
{
	QueueTable queues;
	QueueRow row;

	if (setting_max_queues == 0 || !setting_auto_create)
		return;
	queue_table_open(&queues, RowExclusiveLock);
	queue_ensure(&queues, tenant, queue, true, &row, kind);
	queue_table_close(&queues);
}

void
check_group_limit(int64 queue_id)
{
	Snapshot snapshot;
	int count;

	if (setting_max_groups == 0 || MyBackendType == B_BG_WORKER)
		return;
	snapshot = register_latest_snapshot();
	(void) group_list(queue_id, snapshot, &count);
	UnregisterSnapshot(snapshot);
	check_limit(count, setting_max_groups, "the queue has reached its maximum number of consumer groups",
				"queen.max_groups");
}

} // namespace queen
