/*
 * quotas.cpp: queen.max_queues, queen.max_groups and queen.max_new_partitions. See quotas.h.
 *
 * Raises. Locks: the tables, for reading. Runs in backends and workers.
 */
#include "queue/quotas.h"

#include "server/calls/uuids.h"
#include "server/memory/shared_cache.h"
#include "server/own_worker.h"
#include "server/settings.h"

namespace queen
{

/* Handlers, and workers of other extensions, such as pg_cron, run the statements of users. */
bool
quota_exempt()
{
	return is_own_background_worker();
}

void
quota_check(int64 count, int limit, const char *reached, const char *setting)
{
	if (count >= limit)
		ereport(ERROR, (errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED), errmsg("%s", reached),
						errdetail("The maximum is %d.", limit),
						errhint("Remove one that is not needed, or have a superuser increase \"%s\".", setting)));
}

int64
count_queues(const pg_uuid_t *tenant)
{
	IndexScan scan;
	int64 count = 0;

	index_scan_open(&scan, Table::queues, {queue_col_tenant + 1, queue_col_name + 1}, AccessShareLock);
	index_scan_start(&scan, {tenant});
	while (index_scan_next(&scan))
		count++;
	index_scan_close(&scan);
	return count;
}

void
quota_check_queues(const pg_uuid_t *tenant, Name queue)
{
	QueueRow row;

	if (setting_max_queues == 0 || quota_exempt())
		return;
	if (!queue_find(tenant, queue, &row))
		quota_check(count_queues(tenant), setting_max_queues, "the tenant has reached its maximum number of queues",
					"queen.max_queues");
}

void
reserve_queue(const pg_uuid_t *tenant, Name queue, QueueKind kind, bool is_guess)
{
	QueueRow row;

	if (setting_max_queues == 0 || !setting_auto_create)
		return;
	queue_ensure(tenant, queue, true, &row, kind, is_guess);
}

namespace
{

struct NewPartitions
{
	int64 hour;
	int64 count;
};

using NewPartitionCounts = SharedCache<NewPartitions, 128, 8>;

} // namespace

void
quotas_init()
{
	NewPartitionCounts::init("queen new partitions");
}

void
quota_check_partitions(const pg_uuid_t *tenant)
{
	if (setting_max_new_partitions == 0)
		return;

	const int64 hour = (GetCurrentTimestamp() - PgStartTime) / USECS_PER_HOUR;
	const CacheKey key = {own_install_id(), (int64) hash_bytes_extended(tenant->data, UUID_LEN, 0), 0};
	const auto this_hour = [&](const NewPartitions &seen) { return seen.hour == hour ? seen.count : 0; };
	bool allowed = true;

	/* evicts the tenants that have created the fewest */
	NewPartitionCounts::insert(key, this_hour, PG_INT64_MAX, [&](auto &entry, uint64) {
		allowed = this_hour(entry.value) < setting_max_new_partitions;
		entry.value = {hour, this_hour(entry.value) + allowed};
	});
	/* not class 53, which pauses the timers of all tenants */
	if (!allowed)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("the tenant has reached its maximum number of new partitions per hour"),
						errdetail("The maximum for tenant %s is %d.", uuid_text(tenant), setting_max_new_partitions),
						errhint("Push to existing partitions, try again later, "
								"or have a superuser increase \"queen.max_new_partitions\".")));
}

} // namespace queen
